package mux

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/simtime"
	"github.com/meshnode/meshnode/transport/sockets"
	"github.com/meshnode/meshnode/transport/wire"
)

// networks returns the implementations of Network that the suite uses. The short test mode has TLS
// over two of them, the long mode over three.
func networks(t testing.TB) map[string]func() sockets.Network {
	all := map[string]func() sockets.Network{
		"tcp":           sockets.System,
		"tls":           func() sockets.Network { return newTLSNet(t, sockets.System()) },
		"memory":        func() sockets.Network { return memnet.New(64 << 10) },
		"narrow memory": func() sockets.Network { return memnet.New(7) },
		"simulator":     newSimNet,
		"tls simulator": func() sockets.Network { return newTLSNet(t, newSimNet()) },
	}
	if testkit.Size(false, true) {
		all["tls in memory"] = func() sockets.Network { return newTLSNet(t, memnet.New(64<<10)) }
	}
	return all
}

// overAll runs a test on each network, in real time. The simulator's latency is slow then, so TLS
// over it is left to the long mode.
func overAll(t *testing.T, test func(*harness)) {
	for name, network := range networks(t) {
		if name == "tls simulator" && testkit.Size(true, false) {
			continue
		}
		t.Run(name, func(t *testing.T) { test(&harness{t, network()}) })
	}
}

// overAllVirtual is like overAll, but uses virtual time on the networks without sockets. It does
// not suit a test whose load runs until another event, because the load would stop the clock.
func overAllVirtual(t *testing.T, test func(*harness)) {
	overVirtual(t, test)
	overSockets(t, test)
}

// overAllParallel is like overAllVirtual, and runs the part with sockets in parallel with t's
// siblings. The virtual part runs before that, because it would starve the sockets of other tests.
func overAllParallel(t *testing.T, test func(*harness)) {
	overVirtual(t, test)
	t.Parallel()
	overSockets(t, test)
}

// overAllTimed is like overAllVirtual, for a test that must reach some point before a short deadline.
// With sockets that is a race in real time, so it uses them only if targets are enforced.
func overAllTimed(t *testing.T, test func(*harness)) {
	overVirtual(t, test)
	if testkit.EnforcesTargets() {
		overSockets(t, test)
	}
}

// overPlain is like overAllVirtual, without the TLS networks.
func overPlain(t *testing.T, test func(*harness)) {
	overAllVirtual(t, func(l *harness) {
		if !l.secure() {
			test(l)
		}
	})
}

func overVirtual(t *testing.T, test func(*harness)) {
	t.Run("virtual", func(t *testing.T) {
		for name := range networks(t) {
			if name == "tcp" || name == "tls" {
				continue
			}
			t.Run(name, func(t *testing.T) {
				simtime.Test(t, func(t *testing.T) { test(&harness{t, networks(t)[name]()}) })
			})
		}
	})
}

func overSockets(t *testing.T, test func(*harness)) {
	for _, name := range []string{"tcp", "tls"} {
		t.Run(name, func(t *testing.T) { test(&harness{t, networks(t)[name]()}) })
	}
}

// bulk prepares for a test that moves much data. Outside the long mode, it widens the narrow
// network from 7 bytes to a size that still splits frames at arbitrary offsets.
func (l *harness) bulk() {
	if l.narrow() {
		l.net = memnet.New(testkit.Size(509, 7))
	}
}

func TestEcho(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		c, h := l.pair(echo{})
		for _, n := range []int{0, 1, 100, 5000, 100_000} {
			body := bytes.Repeat([]byte("x"), n)
			if got := call(l, c, "echo", body); !bytes.Equal(got, body) {
				l.Errorf("%d bytes came back as %d", n, len(got))
			}
		}
		same(l, "calls sent", c.ep.stats.get(callsSent), 5)
		same(l, "calls received", h.stats.get(callsReceived), 5)
		same(l, "peer", c.Peer(), Identity{Name: "b", Cluster: "test", Subject: "b", Verified: l.secure()})
		same(l, "peer of the peer", h.far(l).Peer(), Identity{Name: "a", Cluster: "test", Subject: "a", Verified: l.secure()})
	})
}

// TestMetadataRoundTrip checks that every field of a header arrives, in both directions.
func TestMetadataRoundTrip(t *testing.T) {
	t.Parallel()
	sent := wire.Meta{
		Partition: 77, Fingerprint: 1 << 63, Hops: 2, Attempt: 3,
		User: []wire.Pair{{Key: []byte("k"), Value: []byte("v")}, {}},
	}
	overAll(t, func(l *harness) {
		got := make(chan string, 1)
		c, _ := l.pair(methods{"m": func(in *Incoming) {
			got <- fmt.Sprintf("%s %d %x %d %d %q", in.Method, in.Meta.Partition, in.Meta.Fingerprint,
				in.Meta.Hops, in.Meta.Attempt, in.Meta.User)
			reply := &wire.Meta{Partition: wire.NoPartition, Owner: []byte("c"), Message: []byte("why"), User: in.Meta.User}
			_ = in.Reply(42, reply, []byte("detail"))
			_ = in.Reply(0, nil, []byte("a second reply counts for nothing"))
		}})
		r, err := c.Call(context.Background(), &Request{Method: "m", Meta: sent})
		if err != nil {
			l.Fatal(err)
		}
		defer r.Release()
		same(l, "at the server", receive(l, "call", got), `m 77 8000000000000000 2 3 [{"k" "v"} {"" ""}]`)
		same(l, "at the client",
			fmt.Sprintf("%d %q %q %q %q", r.Code, r.Meta.Owner, r.Meta.Message, r.Meta.User, r.Body),
			`42 "c" "why" [{"k" "v"} {"" ""}] "detail"`)
	})
}

// TestConcurrentCallers makes calls from many goroutines, each with its own bodies, and checks that
// every reply reaches its caller.
func TestConcurrentCallers(t *testing.T) {
	t.Parallel()
	seed := seeded(t).Uint64()
	overAll(t, func(l *harness) {
		c, h := l.pair(echo{})
		const callers = 50
		calls := testkit.Size(10, 40)
		var wg sync.WaitGroup
		for caller := range uint64(callers) {
			r := rand.New(rand.NewPCG(seed, caller))
			wg.Go(func() {
				for range calls {
					body := make([]byte, 8+r.IntN(300))
					binary.BigEndian.PutUint64(body, r.Uint64())
					if got := call(l, c, "echo", body); !bytes.Equal(got, body) {
						l.Errorf("caller %d: % x came back as % x", caller, body[:8], got)
					}
				}
			})
		}
		wg.Wait()
		same(l, "calls received", h.stats.get(callsReceived), uint64(callers*calls))
		same(l, "waiting", c.caller.calls.count(), 0)
		testkit.Eventually(l, waitTimeout, "no calls in flight", h.far(l).server.calls.empty)
	})
}

// TestBidirectionalCalls makes calls in both directions of one connection at the same time.
func TestBidirectionalCalls(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		h := l.host(Config{Name: "b", Handler: echo{}})
		c := l.dial(l.endpoint(Config{Name: "a", Handler: echo{}}), h)
		far := h.far(l)
		var wg sync.WaitGroup
		for _, c := range []*Conn{c, far} {
			for i := range 20 {
				wg.Go(func() {
					body := []byte(fmt.Sprint(c.peer.Name, i))
					for range 20 {
						same(l, "echo", string(call(l, c, "echo", body)), string(body))
					}
				})
			}
		}
		wg.Wait()
	})
}

func TestNotify(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		got := make(chan string, 100)
		c, h := l.pair(methods{"log": func(in *Incoming) {
			same(l, "one-way", in.OneWay(), true)
			_ = in.Reply(CodeOK, nil, nil) // ignored
			got <- string(in.Body)
		}})
		seen := map[string]bool{}
		for i := range 100 {
			if err := c.Notify(&Request{Method: "log", Body: fmt.Append(nil, i)}); err != nil {
				l.Fatal(err)
			}
		}
		for range 100 {
			seen[receive(l, "notification", got)] = true
		}
		same(l, "different ones", len(seen), 100)
		counts(l, h.Endpoint, callsReceived, 100)
		same(l, "calls that wait", c.caller.calls.count(), 0)
	})
}

// TestBodyLimit checks that a body as large as the limit passes in both directions. One more byte
// must be refused before it is sent, without affecting other calls.
func TestBodyLimit(t *testing.T) {
	t.Parallel()
	const limit = 200_000
	overAll(t, func(l *harness) {
		l.bulk()
		h := l.host(Config{Name: "b", Handler: methods{
			"echo": echo{}.ServeCall,
			"long": func(in *Incoming) { _ = in.Reply(CodeOK, nil, make([]byte, limit)) },
		}, Limits: Limits{MaxBody: limit}})
		c := l.dial(l.endpoint(Config{Name: "a"}), h) // its own limit is larger: the host's counts
		body := bytes.Repeat([]byte("b"), limit)
		if got := call(l, c, "echo", body); !bytes.Equal(got, body) {
			l.Errorf("%d bytes came back as %d", limit, len(got))
		}
		_, err := c.Call(context.Background(), &Request{Method: "echo", Body: append(body, 'x')})
		is(l, "one byte more", err, ErrBodyTooLarge, true)
		is(l, "one-way", c.Notify(&Request{Method: "echo", Body: make([]byte, limit)}), ErrBodyTooLarge, true)
		counts(l, c.ep, bodiesTooLarge, 2)
		call(l, c, "echo", []byte("still there"))

		r, err := h.far(l).Call(context.Background(), &Request{Method: "any", Body: make([]byte, limit-200)})
		if err != nil {
			l.Fatal(err)
		}
		same(l, "client without a handler", r.Code, codeUnimplemented)
		r.Release()
	})
}

// TestReplyOverTheLimit checks that a reply over the caller's limit becomes an error of that call
// alone.
func TestReplyOverTheLimit(t *testing.T) {
	big := strings.Repeat("m", wire.MaxHeader)
	for name, reply := range map[string]func(*Incoming){
		"body":    func(in *Incoming) { _ = in.Reply(CodeOK, nil, make([]byte, 5000)) },
		"message": func(in *Incoming) { _ = in.Reply(5, &wire.Meta{Message: []byte(big)}, nil) },
		"pairs":   func(in *Incoming) { _ = in.Reply(CodeOK, &wire.Meta{User: make([]wire.Pair, wire.MaxPairs+1)}, nil) },
	} {
		t.Run(name, func(t *testing.T) {
			l := &harness{t, sockets.System()}
			h := l.host(Config{Name: "b", Handler: methods{"long": reply, "echo": echo{}.ServeCall}})
			client := Config{Name: "a"}
			if name == "body" {
				client.MaxBody = 4096
			}
			c := l.dial(l.endpoint(client), h)
			r, err := c.Call(context.Background(), &Request{Method: "long"})
			if err != nil {
				t.Fatal(err)
			}
			same(t, "code", r.Code, codeResourceExhausted)
			same(t, "body", len(r.Body), 0)
			r.Release()
			counts(t, h.Endpoint, bodiesTooLarge, 1)
			call(t, c, "echo", []byte("still there"))
		})
	}
}

// TestHeaderOverTheLimit checks that the caller's side refuses a header that the peer would not
// accept. If it were sent, it would end the connection for all calls.
func TestHeaderOverTheLimit(t *testing.T) {
	l := &harness{t, sockets.System()}
	c, _ := l.pair(echo{})
	for name, req := range map[string]*Request{
		"method":   {Method: strings.Repeat("m", wire.MaxHeader)},
		"metadata": {Method: "m", Meta: wire.Meta{User: []wire.Pair{{Key: make([]byte, wire.MaxHeader)}}}},
		"pairs":    {Method: "m", Meta: wire.Meta{User: make([]wire.Pair, wire.MaxPairs+1)}},
	} {
		_, err := c.Call(context.Background(), req)
		is(t, name, err, ErrBodyTooLarge, true)
		is(t, name+" one-way", c.Notify(req), ErrBodyTooLarge, true)
	}
	limit := &Request{Method: "m", Meta: wire.Meta{User: make([]wire.Pair, wire.MaxPairs)}}
	r, err := c.Call(context.Background(), limit)
	if err != nil {
		t.Fatal(err)
	}
	r.Release()
	counts(t, c.ep, bodiesTooLarge, 6)
}

// TestRequestIsNotModified sends one request to many peers at the same time, because Call only
// reads it.
func TestRequestIsNotModified(t *testing.T) {
	l := &harness{t, sockets.System()}
	c, _ := l.pair(echo{})
	req := &Request{Method: "echo", Body: []byte("shared"), Deadline: time.Now().Add(time.Hour)}
	var wg sync.WaitGroup
	for range 20 {
		wg.Go(func() {
			r, err := c.Call(context.Background(), req)
			if err != nil {
				t.Error(err)
				return
			}
			r.Release()
		})
	}
	wg.Wait()
	same(t, "the caller's timeout", req.Meta.Timeout, 0)
}
