package mux

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/wire"
)

// TestCancelRacesWithReply lets replies and cancels of the same calls race. Each call must return
// its own reply or the error of its own context, and the pools must not give one object to two
// users.
func TestCancelRacesWithReply(t *testing.T) {
	seed := seeded(t).Uint64()
	overAll(t, func(l *harness) {
		c, h := l.pair(echo{})
		var wg sync.WaitGroup
		for caller := range uint64(16) {
			r := rand.New(rand.NewPCG(seed, caller))
			wg.Go(func() {
				for range 150 {
					ctx, cancel := context.WithCancel(context.Background())
					time.AfterFunc(time.Duration(r.IntN(200))*time.Microsecond, cancel)
					req := &Request{Method: "echo", Body: binary.BigEndian.AppendUint64(nil, r.Uint64())}
					if r.IntN(2) == 0 {
						req.Deadline = time.Now().Add(time.Duration(r.IntN(1500)) * time.Microsecond)
					}
					reply, err := c.Call(ctx, req)
					cancel()
					switch {
					case err == nil && reply.Code == CodeOK:
						same(l, "body", string(reply.Body), string(req.Body))
						reply.Release()
					case err == nil:
						same(l, "code", reply.Code, codeDeadlineExceeded)
						reply.Release()
					case !errors.Is(err, context.Canceled) && !errors.Is(err, context.DeadlineExceeded):
						l.Errorf("call: %v", err)
					}
				}
			})
		}
		wg.Wait()
		same(l, "waiting", c.caller.calls.count(), 0)
		testkit.Eventually(l, waitTimeout, "no calls in flight", h.far(l).server.calls.empty)
		same(l, "protocol errors", c.ep.stats.get(protocolErrors)+h.stats.get(protocolErrors), 0)
	})
}

// TestCloseRacesWithAllOperations calls Close while the endpoint does everything else that it can
// do. Close must return, and no part of the endpoint may still run then.
func TestCloseRacesWithAllOperations(t *testing.T) { closeRacesWithAll(t, testkit.Size(2, 30)) }

func closeRacesWithAll(t *testing.T, rounds int) {
	r := seeded(t)
	overAll(t, func(l *harness) {
		for range rounds {
			h := l.host(Config{Name: "b", Handler: echo{}})
			a := l.endpoint(Config{Name: "a", Handler: echo{}})
			p := a.Peer("b", h.addr)
			var wg sync.WaitGroup
			for range 4 {
				wg.Go(func() { // until the endpoint is closed
					for {
						c, err := p.Conn(context.Background())
						if errors.Is(err, ErrClosed) {
							return
						}
						if err != nil {
							p.forgetBackoff()
							continue
						}
						if reply, err := c.Call(context.Background(), &Request{Method: "echo"}); err == nil {
							reply.Release()
						}
						_ = c.Notify(&Request{Method: "echo"})
					}
				})
				wg.Go(func() {
					for {
						c, err := a.Dial(context.Background(), h.addr, "b")
						if errors.Is(err, ErrClosed) {
							return
						}
						if err == nil {
							_, _ = c.Call(context.Background(), &Request{Method: "m"})
							c.Close()
						}
					}
				})
			}
			pause := time.After(time.Duration(r.IntN(5000)) * time.Microsecond)
			receive(l, "pause", pause)
			if r.IntN(2) == 0 {
				wg.Go(h.Close)
			}
			for range 2 {
				wg.Go(a.Close)
			}
			done := make(chan struct{})
			go func() { wg.Wait(); close(done) }()
			receive(l, "end of everything", done)
			same(l, "connections", a.Conns(), 0)
		}
	})
}

// TestForeignProtocolsAreRejected checks that streams of other protocols are refused and counted
// while mesh connections continue.
func TestForeignProtocolsAreRejected(t *testing.T) {
	overPlain(t, func(l *harness) {
		who := make(chan Identity, 1)
		c, h := l.pair(methods{"who": func(in *Incoming) {
			who <- in.Peer()
			_ = in.Reply(CodeOK, nil, nil)
		}})
		for n, first := range []string{"GET / HTTP/1.0\r\n\r\n", "\xf4gossip", "\x94\x00\x01", "\x00", "SSH-2.0"} {
			r := l.raw(h)
			_, _ = r.nc.Write([]byte(first))
			r.ended()
			counts(l, h.Endpoint, streamsRefused, uint64(n)+1)
		}
		call(l, c, "who", nil)
		same(l, "caller", receive(l, "call", who), Identity{Name: "a", Cluster: "test", Subject: "a", Verified: l.secure()})
		same(l, "handshakes refused", h.stats.get(connsRefused), 0)
		same(l, "protocol errors", h.stats.get(protocolErrors), 0)
	})
}

func TestRemoteAddr(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		c, h := l.pair(echo{})
		same(l, "server", c.RemoteAddr().String(), h.addr)
		far := h.far(l).RemoteAddr()
		if ap, err := netip.ParseAddrPort(far.String()); err != nil || !ap.Addr().IsLoopback() {
			l.Errorf("client: %v", far)
		}
	})
}

// TestBytesOnTheWire checks byte by byte that this package sends what the specification says.
func TestBytesOnTheWire(t *testing.T) {
	l := &harness{t, memnet.New(1000)}
	c, r := l.rawPair(Config{})
	for _, step := range []struct {
		do   func()
		want string
	}{
		{
			func() {
				goCall(context.Background(), c, &Request{Method: "a.B", Meta: wire.Meta{Partition: 7}, Body: []byte("xy")})
			},
			"940001a3612e428102077879",
		},
		{func() { _ = c.Notify(&Request{Method: "n", Meta: wire.Meta{Partition: wire.NoPartition}}) }, "9302a16e80"},
		{func() { c.caller.cancel(300, context.Canceled) }, "9306cd012c01"},
		{func() { c.caller.cancel(1, context.DeadlineExceeded) }, "93060104"},
		{func() { c.out.control(func(b []byte) []byte { return wire.AppendPing(b, 5) }) }, "920805"},
		{func() { c.sendGoAway(connerr.ErrFrameTooLarge) }, "930a0006" + fmt.Sprintf("%x", connerr.ErrFrameTooLarge.Error())},
	} {
		step.do()
		frame, _, _ := r.next()
		same(t, "frame", fmt.Sprintf("%x", frame), step.want)
	}
}
