package mesh

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"runtime"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/simulation/simtime"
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

// leftovers are the ways in which calls and streams end, including what their callers then do. ctx
// outlives them.
var leftovers = map[string]func(l *harness, ctx context.Context, c *Conn){
	"ended by the server, nothing received": func(l *harness, ctx context.Context, c *Conn) {
		ended(l, leftOpen(l, ctx, c, "list", 0, time.Time{}))
	},
	"ended by the server, messages not received": func(l *harness, ctx context.Context, c *Conn) {
		ended(l, leftOpen(l, ctx, c, "list", 20, time.Time{}))
	},
	"received to the end": func(l *harness, ctx context.Context, c *Conn) {
		s := leftOpen(l, ctx, c, "list", 2, time.Time{})
		for {
			if _, err := s.Recv(); err != nil {
				same(l, "end", err, io.EOF)
				return
			}
		}
	},
	"deadline passed": func(l *harness, ctx context.Context, c *Conn) {
		ended(l, leftOpen(l, ctx, c, "wait", 0, time.Now().Add(2*time.Millisecond)))
	},
	"context of its own ended": func(l *harness, ctx context.Context, c *Conn) {
		own, cancel := context.WithCancel(ctx)
		s := leftOpen(l, own, c, "wait", 0, time.Time{})
		cancel()
		ended(l, s)
	},
	"half-closed, then ended by the server": func(l *harness, ctx context.Context, c *Conn) {
		s := leftOpen(l, ctx, c, "count", 0, time.Time{})
		_ = s.Send(make([]byte, 2000))
		_ = s.CloseSend()
		ended(l, s)
	},
	"closed": func(l *harness, ctx context.Context, c *Conn) {
		leftOpen(l, ctx, c, "wait", 0, time.Time{}).Close()
	},
	"refused": func(l *harness, ctx context.Context, c *Conn) {
		_, r, err := c.Open(ctx, &Request{Method: "unknown"})
		if err != nil || r == nil {
			l.Fatal(r, err)
		}
		r.Release()
	},
	"not accepted in time": func(l *harness, ctx context.Context, c *Conn) {
		_, _, err := c.Open(ctx, &Request{Method: "deaf", Accept: time.Millisecond})
		same(l, "open", err, context.DeadlineExceeded)
	},
	"call": func(l *harness, ctx context.Context, c *Conn) {
		leftCall(l, ctx, c, &Request{Method: "unary", Body: make([]byte, 100)})
	},
	"long call": func(l *harness, ctx context.Context, c *Conn) {
		leftCall(l, ctx, c, &Request{Method: "unary", Body: make([]byte, 70_000), Deadline: time.Now().Add(patience)})
	},
	"call whose deadline passed": func(l *harness, ctx context.Context, c *Conn) {
		if r, err := c.Call(ctx, &Request{Method: "deaf", Deadline: time.Now().Add(time.Millisecond)}); err == nil {
			r.Release() // the server noticed first
		}
	},
}

func leftOpen(l *harness, ctx context.Context, c *Conn, method string, n uint32, due time.Time) *Stream {
	l.Helper()
	body := binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, n), 1000)
	s, r, err := c.Open(ctx, &Request{Method: method, Body: body, Deadline: due})
	if errors.Is(err, context.DeadlineExceeded) { // on a busy machine
		return nil
	}
	if s == nil {
		l.Fatal(r, err)
	}
	return s
}

func leftCall(l *harness, ctx context.Context, c *Conn, req *Request) {
	r, err := c.Call(ctx, req)
	if err != nil {
		l.Fatal(err)
	}
	r.Release()
}

// ended waits until the caller's side of a stream has ended.
func ended(l *harness, s *Stream) {
	if s == nil {
		return
	}
	eventually(l, "end of the stream", func() bool {
		s.in.mu.Lock()
		defer s.in.mu.Unlock()
		return s.in.ended || s.in.err != nil
	})
}

// TestEndedStreamsKeepNothing checks that an ended stream or call leaves nothing in memory while
// the caller's context lives. It covers every way of ending, and everything that a caller may do
// afterwards.
func TestEndedStreamsKeepNothing(t *testing.T) {
	for name, run := range leftovers {
		t.Run(name, func(t *testing.T) {
			simtime.Test(t, func(t *testing.T) { keepsNothing(t, run) })
		})
	}
}

// keepsNothing fails the test unless a call or stream that run ends leaves nothing on the heap.
func keepsNothing(t *testing.T, run func(*harness, context.Context, *Conn)) {
	l := &harness{t, newMemNet(100 << 10)}
	kinds := streamKinds()
	kinds["wait"] = func(in *Incoming) {
		in.Stream().Accept()
		<-in.Context().Done()
		_ = in.Reply(CodeCanceled, nil, nil)
	}
	kinds["deaf"] = func(in *Incoming) {
		<-in.Context().Done()
		_ = in.Reply(CodeCanceled, nil, nil)
	}
	c, h := l.pair(kinds)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	for try := 1; ; try++ { // leaks appear in every try, noise does not
		size, objects := kept(func() {
			run(l, ctx, c)
			eventually(l, "end at the server", func() bool { return h.served.Load() == 0 })
		}, 60)
		if size <= 100 && objects <= 1 {
			break
		}
		if try == 5 {
			t.Fatalf("each keeps %.0f bytes in %.1f objects", size, objects)
		}
	}
	quietAfterStreams(l, c, h)
}

// TestEndedConnectionKeepsNothing checks the same for streams that end with their connection.
func TestEndedConnectionKeepsNothing(t *testing.T) {
	l := &harness{t, newMemNet(100 << 10)}
	kinds := streamKinds()
	h := l.host(Config{Name: "b", Handler: kinds})
	ep := l.endpoint(Config{Name: "a"})
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	size, objects := kept(func() {
		c := l.dial(ep, h)
		s := leftOpen(l, ctx, c, "echo", 0, time.Time{})
		c.Close()
		ended(l, s)
		eventually(l, "end at the server", func() bool { return h.served.Load() == 0 && h.Conns() == 0 })
	}, 50)
	if size > 400 || objects > 4 {
		t.Errorf("each keeps %.0f bytes in %.1f objects", size, objects)
	}
}
