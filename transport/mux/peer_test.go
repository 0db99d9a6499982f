package mux

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/simtime"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/sockets"
)

// counted is a network that counts dials, and can delay them or make them fail.
type counted struct {
	sockets.Network
	dials, now, most atomic.Int32 // begun, in flight, most in flight at a time

	mu   sync.Mutex
	hook func(ctx context.Context, addr string) error
}

func (n *counted) set(hook func(context.Context, string) error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hook = hook
}

func (n *counted) Dial(ctx context.Context, addr string) (net.Conn, error) {
	n.dials.Add(1)
	now := n.now.Add(1)
	defer n.now.Add(-1)
	for limit := n.most.Load(); now > limit && !n.most.CompareAndSwap(limit, now); limit = n.most.Load() {
	}
	n.mu.Lock()
	hook := n.hook
	n.mu.Unlock()
	if hook != nil {
		if err := hook(ctx, addr); err != nil {
			return nil, err
		}
	}
	return n.Network.Dial(ctx, addr)
}

// peerHarness returns a harness whose dials are counted, a host, and a Peer for that host.
func peerHarness(t testing.TB, network sockets.Network, handler Handler) (*harness, *counted, *host, *Peer) {
	n := &counted{Network: network}
	l := &harness{t, n}
	if x, ok := network.(*tlsNet); ok { // count the dials below TLS
		n.Network = x.Network
		l.net = newTLSNet(t, n)
	}
	h := l.host(Config{Name: "b", Handler: handler})
	return l, n, h, l.endpoint(Config{Name: "a"}).Peer("b", h.addr)
}

// TestPeerDialsOnce checks that many callers that need a connection at the same time share one
// dial.
func TestPeerDialsOnce(t *testing.T) {
	for name, network := range networks(t) {
		t.Run(name, func(t *testing.T) {
			_, n, h, p := peerHarness(t, network(), echo{})
			same(t, "name", p.Name(), "b")
			same(t, "address", p.Addr(), h.addr)
			same(t, "before anybody needs it", p.Current(), nil)
			var wg sync.WaitGroup
			for range 100 {
				wg.Go(func() {
					c, err := p.Conn(context.Background())
					if err != nil {
						t.Error(err)
						return
					}
					same(t, "echo", string(call(t, c, "echo", []byte("x"))), "x")
				})
			}
			wg.Wait()
			same(t, "dials", n.dials.Load(), 1)
			if p.Current() == nil {
				t.Error("no connection is kept")
			}
		})
	}
}

// TestPeerReconnects checks that the next caller dials again at once after the connection has
// broken.
func TestPeerReconnects(t *testing.T) {
	_, n, h, p := peerHarness(t, sockets.System(), echo{})
	for round := range int32(5) {
		c, err := p.Conn(context.Background())
		if err != nil {
			t.Fatal(err)
		}
		call(t, c, "echo", nil)
		same(t, "dials", n.dials.Load(), round+1)
		h.far(t).Close()
		receive(t, "end", c.Closed())
		same(t, "after the end", p.Current(), nil)
	}
}

// TestPeerDuringBlockedDial checks that no lock is held while a dial hangs. Callers can then give
// up, and all other methods return. Close must end the dial and release its waiters.
func TestPeerDuringBlockedDial(t *testing.T) {
	_, n, _, p := peerHarness(t, memnet.New(1000), echo{})
	dialling := make(chan struct{}, 10)
	n.set(func(ctx context.Context, _ string) error {
		dialling <- struct{}{}
		<-ctx.Done()
		return ctx.Err()
	})
	waiting := make(chan error, 20)
	for range 20 {
		go func() {
			_, err := p.Conn(context.Background())
			waiting <- err
		}()
	}
	receive(t, "dial", dialling)
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_, err := p.Conn(ctx)
	is(t, "caller who gives up", err, context.Canceled, true)
	same(t, "connection", p.Current(), nil)
	p.forgetBackoff()
	same(t, "dials", n.dials.Load(), 1)
	same(t, "callers who gave up", len(waiting), 0)
	p.Close()
	for range 20 {
		err := receive(t, "end of a caller", waiting)
		is(t, "caller", err, ErrClosed, true)
		isNot(t, "caller", err, context.Canceled)
	}
	_, err = p.Conn(context.Background())
	is(t, "after Close", err, ErrClosed, true)
	p.Close()
	same(t, "dials at a time", n.most.Load(), 1)
}

// TestPeerCloseDuringHandshake checks that Close during the handshake leaves no connection.
func TestPeerCloseDuringHandshake(t *testing.T) {
	for range 50 {
		_, n, h, p := peerHarness(t, memnet.New(1000), echo{})
		waiting := make(chan error, 1)
		go func() {
			_, err := p.Conn(context.Background())
			waiting <- err
		}()
		testkit.Eventually(t, waitTimeout, "dial", func() bool { return n.dials.Load() > 0 })
		p.Close()
		if err := receive(t, "end", waiting); err != nil {
			is(t, "caller", err, ErrClosed, true)
		}
		testkit.Eventually(t, waitTimeout, "no connection", func() bool { return h.Conns() == 0 && p.ep.Conns() == 0 })
		same(t, "usable", p.Current(), nil)
	}
}

// TestPeerBackoff checks that failed dials are repeated with growing pauses, and that callers get
// the reason at once in the meantime. Time is virtual.
func TestPeerBackoff(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		n := &counted{Network: memnet.New(1000)} // nobody listens there
		ep := (&harness{t, n}).endpoint(Config{RandSeed: 1})
		p := ep.Peer("b", "127.0.0.1:1")
		start := time.Now()
		for try := int32(1); try <= 14; try++ {
			_, err := p.Conn(t.Context())
			is(t, "dial", err, syscall.ECONNREFUSED, true)
			isNot(t, "dial", err, ErrBackoff)
			same(t, "dials", n.dials.Load(), try)
			_, err = p.Conn(t.Context())
			is(t, "a moment later", err, ErrBackoff, true)
			is(t, "a moment later", err, syscall.ECONNREFUSED, true)
			same(t, "dials", n.dials.Load(), try)
			wait := time.Until(p.retryAt)
			limit := min(minRedial<<(try-1), maxRedial)
			if wait < limit/2 || wait > limit {
				t.Errorf("pause %d is %v, want %v to %v", try, wait, limit/2, limit)
			}
			time.Sleep(wait)
		}
		if took := time.Since(start); took > 30*time.Second {
			t.Errorf("14 tries took %v", took)
		}
		_, err := p.Conn(t.Context())
		is(t, "dial", err, syscall.ECONNREFUSED, true)
		p.forgetBackoff()
		_, err = p.Conn(t.Context())
		isNot(t, "after the backoff is forgotten", err, ErrBackoff)
		same(t, "dials", n.dials.Load(), 16)
		counts(t, ep, dialsFailed, 16)
	})
}

// TestPeerRecovers checks that a successful dial resets the backoff.
func TestPeerRecovers(t *testing.T) {
	_, n, _, p := peerHarness(t, memnet.New(1000), echo{})
	broken := errors.New("no route")
	n.set(func(context.Context, string) error { return broken })
	for range 5 {
		_, err := p.Conn(context.Background())
		is(t, "dial", err, broken, true)
		p.forgetBackoff()
	}
	n.set(nil)
	c, err := p.Conn(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	call(t, c, "echo", nil)
	same(t, "failures", p.failures, 0)
	same(t, "last error", p.lastErr, nil)
}

// TestPeerRefused checks that a dial returns the named error with which the other process refused,
// and distinguishes it from other failures.
func TestPeerRefused(t *testing.T) {
	l := &harness{t, memnet.New(1000)}
	h := l.host(Config{Name: "b", Cluster: "one", KeyIDs: withKeys(1)})
	for _, c := range []struct {
		cfg  Config
		name string
		want error
	}{
		{Config{Name: "a", Cluster: "two"}, "b", connerr.ErrCluster},
		{Config{Name: "a", Cluster: "one"}, "b", connerr.ErrGossipKey},
		{Config{Name: "a", Cluster: "one", KeyIDs: withKeys(1)}, "c", connerr.ErrWrongPeer},
	} {
		p := l.endpoint(c.cfg).Peer(c.name, h.addr)
		_, err := p.Conn(context.Background())
		is(t, "dial", err, c.want, true)
	}
	p := l.endpoint(Config{Name: "a"}).Peer("b", "127.0.0.1:1")
	_, err := p.Conn(context.Background())
	is(t, "dial", err, syscall.ECONNREFUSED, true)
}

// forgetBackoff makes the next Conn dial at once.
func (p *Peer) forgetBackoff() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.failures, p.retryAt = 0, time.Time{}
}
