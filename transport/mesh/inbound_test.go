package mesh

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/internal/simulation/simtime"
)

// away is a network as another host sees it.
type away struct {
	*memNet
	ip string
}

func (n away) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return n.dialFrom(ctx, n.ip, addr)
}

// from is the lab as seen from another address.
func (l *harness) from(ip string) *harness { return &harness{l.TB, away{l.net.(*memNet), ip}} }

// At MaxConns the connection that was idle for longest makes room. Who had it is told, and dials
// anew.
func TestMaxConns(t *testing.T) {
	overAll(t, func(l *harness) {
		h := l.host(Config{Name: "b", Handler: echo{}, Limits: Limits{MaxConns: 2}})
		ep := l.endpoint(Config{})
		first, second := l.dial(ep, h), l.dial(ep, h)
		call(l, second, "echo", []byte("x"))
		third := l.dial(ep, h)
		receive(l, "end of the first", first.Closed())
		is(l, "the first", first.Err(), ErrTooManyConns, false)
		call(l, second, "echo", []byte("go on"))
		call(l, third, "echo", []byte("in place of the first"))
		counts(l, h.Endpoint, ConnsDisplaced, 1)
		eventually(l, "two connections", func() bool { return h.Conns() == 2 })
	})
}

// A connection with a call under way makes no room for another one of its own address: that is told
// why it is not served.
func TestMaxConnsInUse(t *testing.T) {
	overAll(t, func(l *harness) {
		release, held := make(chan struct{}), make(chan struct{}, 2)
		h := l.host(Config{Name: "b", Limits: Limits{MaxConns: 2}, Handler: methods{
			"echo": echo{}.ServeCall,
			"hold": func(in *Incoming) { held <- struct{}{}; hold(release); _ = in.Reply(CodeOK, nil, nil) },
		}})
		ep := l.endpoint(Config{})
		var conns []*Conn
		var calls []<-chan answer
		for range 2 {
			c := l.dial(ep, h)
			conns, calls = append(conns, c), append(calls, goCall(context.Background(), c, &Request{Method: "hold"}))
			receive(l, "call", held)
		}
		_, err := ep.Dial(context.Background(), h.addr, "b")
		is(l, "third", err, ErrTooManyConns, false)
		counts(l, h.Endpoint, ConnsRefused, 1)
		close(release)
		for i, c := range calls {
			is(l, "call", receive(l, "answer", c).err, nil, false)
			same(l, "echo", string(call(l, conns[i], "echo", []byte("x"))), "x")
		}
	})
}

// However many connections one address opens, with and without calls under way, others get in and
// stay, and so do members when they come from everywhere.
func TestCrowdOfConns(t *testing.T) {
	l := &harness{t, newMemNet(64 << 10)}
	begun := make(chan struct{}, 100)
	h := l.host(Config{
		Name: "b", Limits: Limits{MaxConns: 32},
		Member: func(a netip.Addr) bool { return a == netip.MustParseAddr("10.0.0.1") },
		Handler: methods{"echo": echo{}.ServeCall, "hang": func(in *Incoming) {
			begun <- struct{}{}
			<-in.Context().Done()
			_ = in.Reply(CodeCanceled, nil, nil)
		}},
	})
	friend, member := l.from("10.0.0.2"), l.from("10.0.0.1")
	stays, joined := friend.dial(friend.endpoint(Config{}), h), member.dial(member.endpoint(Config{Name: "a"}), h)
	crowd := l.from("10.9.9.9")
	flood := crowd.endpoint(Config{})
	for i := range 50 {
		c, err := flood.Dial(t.Context(), h.addr, "b")
		if err == nil && i%2 == 0 {
			goCall(t.Context(), c, &Request{Method: "hang"})
			receive(t, "call", begun)
		}
	}
	for range 5 {
		ep := friend.endpoint(Config{})
		call(t, friend.dial(ep, h), "echo", nil)
		ep.Close()
	}
	same(t, "echo", string(call(t, stays, "echo", []byte("x"))), "x")
	for i := range 100 {
		one := l.from(fmt.Sprint("10.1.0.", i))
		one.dial(one.endpoint(Config{}), h)
	}
	same(t, "echo of a member", string(call(t, joined, "echo", []byte("x"))), "x")
	eventually(t, "as many as may be", func() bool { return h.Conns() <= 32 })
}

// Who makes calls now and then is not the one that was idle for longest.
func TestIdlestMakesRoom(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		l := &harness{t, newMemNet(64 << 10)}
		h := l.host(Config{Name: "b", Handler: echo{}, Limits: Limits{MaxConns: 3}})
		ep := l.endpoint(Config{})
		conns := []*Conn{l.dial(ep, h), l.dial(ep, h), l.dial(ep, h)}
		for _, i := range []int{0, 2} {
			time.Sleep(DefaultKeepalive)
			call(t, conns[i], "echo", nil)
		}
		time.Sleep(DefaultKeepalive)
		l.dial(ep, h)
		synctest.Wait()
		for i, c := range conns {
			same(t, fmt.Sprint("connection ", i, " lives"), c.Err() == nil, i != 1)
		}
	})
}
