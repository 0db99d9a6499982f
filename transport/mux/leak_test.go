package mux

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"runtime"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/simtime"
)

// kept returns the bytes and objects that one run of f leaves on the heap. It measures n runs and
// divides.
func kept(f func(), n int) (size, objects float64) {
	heap := func() (m runtime.MemStats) {
		for range 3 { // the second run empties the pools
			runtime.GC()
		}
		runtime.ReadMemStats(&m)
		return m
	}
	for range n { // let everything grow that grows only once
		f()
	}
	before := heap()
	for range n {
		f()
	}
	after := heap()
	per := func(after, before uint64) float64 { return float64(int64(after)-int64(before)) / float64(n) }
	return per(after.HeapAlloc, before.HeapAlloc), per(after.HeapObjects, before.HeapObjects)
}

// leakCases are all the ways in which a call or stream can complete, with the caller's subsequent
// actions. ctx outlives them.
var leakCases = map[string]func(l *harness, ctx context.Context, c *Conn){
	"ended by the server, nothing received": func(l *harness, ctx context.Context, c *Conn) {
		ended(l, leakOpen(l, ctx, c, "list", 0, time.Time{}))
	},
	"ended by the server, messages not received": func(l *harness, ctx context.Context, c *Conn) {
		ended(l, leakOpen(l, ctx, c, "list", 20, time.Time{}))
	},
	"received to the end": func(l *harness, ctx context.Context, c *Conn) {
		s := leakOpen(l, ctx, c, "list", 2, time.Time{})
		for {
			if _, err := s.Recv(); err != nil {
				same(l, "end", err, io.EOF)
				return
			}
		}
	},
	"deadline passed": func(l *harness, ctx context.Context, c *Conn) {
		ended(l, leakOpen(l, ctx, c, "wait", 0, time.Now().Add(2*time.Millisecond)))
	},
	"context of its own ended": func(l *harness, ctx context.Context, c *Conn) {
		own, cancel := context.WithCancel(ctx)
		s := leakOpen(l, own, c, "wait", 0, time.Time{})
		cancel()
		ended(l, s)
	},
	"half-closed, then ended by the server": func(l *harness, ctx context.Context, c *Conn) {
		s := leakOpen(l, ctx, c, "count", 0, time.Time{})
		_ = s.Send(make([]byte, 2000))
		_ = s.CloseSend()
		ended(l, s)
	},
	"closed": func(l *harness, ctx context.Context, c *Conn) {
		leakOpen(l, ctx, c, "wait", 0, time.Time{}).Close()
	},
	"refused": func(l *harness, ctx context.Context, c *Conn) {
		_, r, err := c.Open(ctx, &Request{Method: "unknown"})
		if err != nil || r == nil {
			l.Fatal(r, err)
		}
		r.Release()
	},
	"not accepted in time": func(l *harness, ctx context.Context, c *Conn) {
		_, _, err := c.Open(ctx, &Request{Method: "blocked", AcceptTimeout: time.Millisecond})
		same(l, "open", err, context.DeadlineExceeded)
	},
	"call": func(l *harness, ctx context.Context, c *Conn) {
		leakCall(l, ctx, c, &Request{Method: "unary", Body: make([]byte, 100)})
	},
	"long call": func(l *harness, ctx context.Context, c *Conn) {
		leakCall(l, ctx, c, &Request{Method: "unary", Body: make([]byte, 70_000), Deadline: time.Now().Add(waitTimeout)})
	},
	"call whose deadline passed": func(l *harness, ctx context.Context, c *Conn) {
		if r, err := c.Call(ctx, &Request{Method: "blocked", Deadline: time.Now().Add(time.Millisecond)}); err == nil {
			r.Release() // the server noticed first
		}
	},
}

func leakOpen(l *harness, ctx context.Context, c *Conn, method string, n uint32, deadline time.Time) *Stream {
	l.Helper()
	body := binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, n), 1000)
	s, r, err := c.Open(ctx, &Request{Method: method, Body: body, Deadline: deadline})
	if errors.Is(err, context.DeadlineExceeded) { // on a busy machine
		return nil
	}
	if s == nil {
		l.Fatal(r, err)
	}
	return s
}

func leakCall(l *harness, ctx context.Context, c *Conn, req *Request) {
	r, err := c.Call(ctx, req)
	if err != nil {
		l.Fatal(err)
	}
	r.Release()
}

// ended waits until the caller's side of a stream has completed.
func ended(l *harness, s *Stream) {
	if s == nil {
		return
	}
	testkit.Eventually(l, waitTimeout, "end of the stream", func() bool {
		s.in.mu.Lock()
		defer s.in.mu.Unlock()
		return s.in.eof || s.in.err != nil
	})
}

// TestCompletedStreamsDoNotLeak checks that a long-lived context retains no completed stream or
// call.
func TestCompletedStreamsDoNotLeak(t *testing.T) {
	for name, run := range leakCases {
		t.Run(name, func(t *testing.T) {
			simtime.Test(t, func(t *testing.T) { checkNoLeak(t, run) })
		})
	}
}

// checkNoLeak fails the test if repeating run grows the heap.
func checkNoLeak(t *testing.T, run func(*harness, context.Context, *Conn)) {
	l := &harness{t, memnet.New(100 << 10)}
	kinds := streamKinds()
	kinds["wait"] = func(in *Incoming) {
		in.Stream().Accept()
		<-in.Context().Done()
		_ = in.Reply(codeCanceled, nil, nil)
	}
	kinds["blocked"] = func(in *Incoming) {
		<-in.Context().Done()
		_ = in.Reply(codeCanceled, nil, nil)
	}
	c, h := l.pair(kinds)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	for try := 1; ; try++ { // leaks appear in every try, noise does not
		size, objects := kept(func() {
			run(l, ctx, c)
			testkit.Eventually(l, waitTimeout, "end at the server", func() bool { return h.served.Load() == 0 })
		}, 60)
		if size <= 100 && objects <= 1 {
			break
		}
		if try == 5 {
			t.Fatalf("each keeps %.0f bytes in %.1f objects", size, objects)
		}
	}
	checkStreamsReleased(l, c, h)
}

// TestClosedConnectionDoesNotLeak checks the same for streams that end with their connection.
func TestClosedConnectionDoesNotLeak(t *testing.T) {
	l := &harness{t, memnet.New(100 << 10)}
	kinds := streamKinds()
	h := l.host(Config{Name: "b", Handler: kinds})
	ep := l.endpoint(Config{Name: "a"})
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	size, objects := kept(func() {
		c := l.dial(ep, h)
		s := leakOpen(l, ctx, c, "echo", 0, time.Time{})
		c.Close()
		ended(l, s)
		testkit.Eventually(l, waitTimeout, "end at the server", func() bool { return h.served.Load() == 0 && h.Conns() == 0 })
	}, 50)
	if size > 400 || objects > 4 {
		t.Errorf("each keeps %.0f bytes in %.1f objects", size, objects)
	}
}
