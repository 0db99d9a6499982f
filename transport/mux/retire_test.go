package mux

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/portmux"
	"github.com/meshnode/meshnode/transport/sockets"
	"github.com/meshnode/meshnode/transport/wire"
)

// TestPeerRetire checks that Retire lets in-flight calls finish, refuses new ones, and returns at
// the end of its context.
func TestPeerRetire(t *testing.T) {
	for name, network := range networks(t) {
		t.Run(name, func(t *testing.T) {
			release, started := make(chan struct{}), make(chan struct{})
			_, _, h, p := peerHarness(t, network(), methods{"m": func(in *Incoming) {
				close(started)
				hold(release)
				_ = in.Reply(CodeOK, nil, nil)
			}})
			c, err := p.Conn(context.Background())
			if err != nil {
				t.Fatal(err)
			}
			answered := goCall(context.Background(), c, &Request{Method: "m"})
			receive(t, "call", started)
			retired := make(chan struct{})
			go func() { p.Retire(context.Background()); close(retired) }()
			testkit.Eventually(t, waitTimeout, "retirement", func() bool { return p.Current() == nil })
			_, err = c.Call(context.Background(), &Request{Method: "m"})
			is(t, "call on the old connection", err, connerr.ErrShutdown, true)
			_, err = p.Conn(context.Background())
			is(t, "new connection", err, ErrClosed, true)
			same(t, "retired", len(retired), 0)
			close(release)
			same(t, "call under way", receive(t, "answer", answered), answer{})
			receive(t, "end of Retire", retired)
			testkit.Eventually(t, waitTimeout, "no connection", func() bool { return h.Conns()+p.ep.Conns() == 0 })
		})
	}
}

func TestPeerRetireTimeout(t *testing.T) {
	e := newCtxRecorder()
	close(e.release)
	_, _, _, p := peerHarness(t, sockets.System(), e)
	c, err := p.Conn(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	answered := goCall(context.Background(), c, &Request{Method: "m"})
	receive(t, "call", e.started)
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Millisecond)
	defer cancel()
	p.Retire(ctx)
	is(t, "call", receive(t, "answer", answered).err, ErrClosed, false)
	receive(t, "end of its handler", e.ended)
	l := &harness{t, memnet.New(10)}
	l.endpoint(Config{}).Peer("never dialled", "127.0.0.1:1").Retire(context.Background())
}

// TestNoRedialLoopAfterDisconnect checks that callers do not dial in a loop if a server exchanges
// hellos and then hangs up.
func TestNoRedialLoopAfterDisconnect(t *testing.T) {
	n := &counted{Network: memnet.New(1000)}
	l := &harness{t, n}
	hello := helloFrame(nil, &wire.Hello{Version: wire.Version, Name: "b"})
	h := l.host(Config{Name: "b"}, func(s *portmux.Handlers) {
		s.Mesh = func(nc net.Conn) {
			_, _ = readPreface(nc)
			_, _ = nc.Write(hello)
			_ = nc.Close()
		}
	})
	p := l.endpoint(Config{Name: "a"}).Peer("b", h.addr)
	for try := range int32(3) {
		c, err := p.Conn(context.Background())
		if err != nil {
			t.Fatal(err)
		}
		receive(t, "end", c.Closed())
		_, err = c.Call(context.Background(), &Request{Method: "m"})
		is(t, "call", err, ErrClosed, true)
		same(t, "dials", n.dials.Load(), try+1)
	}
}
