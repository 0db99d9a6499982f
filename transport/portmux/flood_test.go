package portmux

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testca"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/transport/connlimit"
	"github.com/meshnode/meshnode/transport/mtls"
	"github.com/meshnode/meshnode/transport/sockets"
)

// dialFromOtherAddr dials from another address than the harness's, if the network has one.
func dialFromOtherAddr(ctx context.Context, network sockets.Network, addr string) (net.Conn, error) {
	if n, ok := network.(*memnet.Network); ok {
		return n.DialFrom(ctx, "10.9.9.9", addr)
	}
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 9, 9, 9)}}
	if nc, err := d.DialContext(ctx, "tcp", addr); err == nil {
		return nc, nil
	}
	return network.Dial(ctx, addr) // some systems have only one address of their own
}

// flood opens n streams to addr that send only text. It opens each again as soon as it is closed,
// until ctx is done or it has opened most streams. It returns once n have been opened.
func flood(l *harness, ctx context.Context, wg *sync.WaitGroup, addr, text string, n, limit int) {
	var first sync.WaitGroup
	first.Add(n)
	var opened atomic.Int64
	for range n {
		wg.Go(func() {
			once := sync.OnceFunc(first.Done)
			defer once()
			for ctx.Err() == nil && opened.Add(1) <= int64(limit) {
				nc, err := dialFromOtherAddr(ctx, l.net, addr)
				if err != nil {
					continue
				}
				stop := context.AfterFunc(ctx, func() { _ = nc.Close() })
				_, _ = io.WriteString(nc, text)
				once()
				_, _ = io.Copy(io.Discard, nc)
				stop()
				_ = nc.Close()
			}
		})
	}
	first.Wait()
}

// TestFloodEvictsOnlyItself checks that other clients connect at their first attempt while one
// address floods the port and reconnects immediately, and that the flood's connections are bounded.
func TestFloodEvictsOnlyItself(t *testing.T) {
	secure := testca.TLS(t, testca.New(t).Credentials(t, "a"))
	for name, network := range map[string]sockets.Network{"tcp": sockets.System(), "memory": memnet.New(64 << 10)} {
		for what, text := range map[string]string{"no data": "", "a preface": "mesh", "a TLS record": "\x16\x03\x01\x02\x00"} {
			t.Run(name+"/"+what, func(t *testing.T) { checkFlood(&harness{t, network}, nil, text) })
			t.Run(name+" with TLS/"+what, func(t *testing.T) { checkFlood(&harness{t, network}, secure, text) })
		}
	}
}

func checkFlood(l *harness, secure *mtls.TLS, text string) {
	const limit = 40
	p := openPort(l, l.net, "127.0.0.1:0")
	p.pending = connlimit.NewUnauthenticated(limit, nil)
	var evicted atomic.Int64
	go func() {
		_ = p.Serve(Handlers{
			TLS: secure,
			Gossip: func(nc net.Conn) {
				_, _ = io.CopyN(nc, nc, 1)
				_ = nc.Close()
			},
			Refused: func(r Refusal) {
				if errors.Is(r.Err, connlimit.ErrEvicted) {
					evicted.Add(1)
				}
			},
		})
	}()
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	flood(l, ctx, &wg, p.Addr().String(), text, 2*limit, testkit.Size(5, 20)*limit)
	client := l.net
	if secure != nil {
		client = GossipNetwork(secure, l.net)
	}
	for range 5 {
		nc, err := client.Dial(ctx, p.Addr().String())
		if err != nil {
			l.Fatal(err)
		}
		_, _ = nc.Write([]byte{244})
		_, err = io.ReadFull(nc, make([]byte, 1))
		same(l, "echo", err, nil)
		_ = nc.Close()
	}
	same(l, "within the limit", p.pending.Len() <= limit, true)
	if text == "" {
		testkit.Eventually(l, waitTimeout, "an eviction", func() bool { return evicted.Load() > 0 })
	}
}
