package mux

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/transport/sockets"
	"github.com/meshnode/meshnode/transport/wire"
)

// ctxRecorder is a handler that waits until its context is done, reports the error, and returns
// when it is released.
type ctxRecorder struct {
	started chan Incoming // its Due and context
	ended   chan error
	release chan struct{} // must be closed, or no call returns
}

func newCtxRecorder() *ctxRecorder {
	return &ctxRecorder{make(chan Incoming, 100), make(chan error, 100), make(chan struct{})}
}

func (e *ctxRecorder) ServeCall(in *Incoming) {
	ctx := in.Context()
	e.started <- Incoming{Deadline: in.Deadline, ctx: in.ctx}
	<-ctx.Done()
	e.ended <- ctx.Err()
	hold(e.release)
}

func TestDeadlinePropagation(t *testing.T) {
	overAllTimed(t, func(l *harness) {
		e := newCtxRecorder()
		c, h := l.pair(e)
		deadline := time.Now().Add(50 * time.Millisecond)
		_, err := c.Call(context.Background(), &Request{Method: "m", Deadline: deadline})
		is(l, "caller", err, context.DeadlineExceeded, false)
		if time.Now().Before(deadline) {
			l.Error("the call ended before its deadline")
		}
		in := receive(l, "call", e.started)
		if off := in.Deadline.Sub(deadline); off < -time.Millisecond || off > 5*time.Second {
			l.Errorf("the deadline arrived %v off", off)
		}
		if got, ok := in.ctx.Deadline(); !ok || got != in.Deadline {
			l.Errorf("context's deadline %v, %v, want %v", got, ok, in.Deadline)
		}
		same(l, "handler's context", receive(l, "end", e.ended), context.DeadlineExceeded)
		close(e.release)
		same(l, "calls canceled", c.ep.stats.get(callsCanceled), 1)
		same(l, "waiting", c.caller.calls.count(), 0)
		testkit.Eventually(l, waitTimeout, "late reply", func() bool { return c.ep.stats.get(repliesUnexpected) == 1 })
		testkit.Eventually(l, waitTimeout, "no calls in flight at the server", h.far(l).server.calls.empty)
	})
}

// TestManyDeadlines checks that calls end in the order of their deadlines, none too early, and that
// none is forgotten.
func TestManyDeadlines(t *testing.T) {
	r := seeded(t)
	l := &harness{t, sockets.System()}
	e := newCtxRecorder()
	c, h := l.pair(e)
	var wg sync.WaitGroup
	var told atomic.Uint64 // calls whose reply said that the deadline had passed
	const calls = 60
	for range calls {
		left := time.Duration(1+r.IntN(60)) * time.Millisecond
		wg.Go(func() {
			deadline := time.Now().Add(left)
			reply, err := c.Call(context.Background(), &Request{Method: "m", Deadline: deadline})
			if err == nil { // the peer's reply came first
				same(t, "code", reply.Code, codeDeadlineExceeded)
				told.Add(1)
				reply.Release()
			} else if !errors.Is(err, context.DeadlineExceeded) { // before or after the call was sent
				t.Errorf("the caller gets %v", err)
			}
			if time.Now().Before(deadline) {
				t.Errorf("a call with %v ended early", left)
			}
		})
	}
	wg.Wait()
	close(e.release)
	if expired := h.stats.get(callsExpired); told.Load() > expired {
		t.Errorf("%d calls were told that they came too late, %d did", told.Load(), expired)
	}
	testkit.Eventually(t, waitTimeout, "end of every handler's context", func() bool {
		return len(e.ended)+int(h.stats.get(callsExpired)) == int(c.ep.stats.get(callsSent))
	})
}

// TestPastDeadline checks that a call whose deadline has passed sends no frame.
func TestPastDeadline(t *testing.T) {
	l := &harness{t, sockets.System()}
	c, _ := l.pair(echo{})
	req := &Request{Method: "echo", Deadline: time.Now().Add(-time.Second)}
	_, err := c.Call(context.Background(), req)
	is(t, "call", err, context.DeadlineExceeded, true)
	is(t, "one-way", c.Notify(req), context.DeadlineExceeded, true)
	same(t, "calls sent", c.ep.stats.get(callsSent), 0)
	call(t, c, "echo", nil)
}

// TestFarFutureDeadline checks that a deadline too late for nanoseconds since 1970 counts as
// none.
func TestFarFutureDeadline(t *testing.T) {
	l := &harness{t, sockets.System()}
	c, _ := l.pair(echo{})
	for _, deadline := range []time.Time{
		time.Now().Add(math.MaxInt64), time.Date(2300, 1, 1, 0, 0, 0, 0, time.UTC),
		time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC),
	} {
		r, err := c.Call(context.Background(), &Request{Method: "echo", Deadline: deadline})
		if err != nil {
			t.Errorf("deadline %v: %v", deadline, err)
			continue
		}
		r.Release()
	}
	same(t, "canceled", c.ep.stats.get(callsCanceled), 0)
}

func TestCancel(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		e := newCtxRecorder()
		c, h := l.pair(e)
		ctx, cancel := context.WithCancel(context.Background())
		ended := goCall(ctx, c, &Request{Method: "m"})
		other := goCall(context.Background(), c, &Request{Method: "m"})
		receive(l, "call", e.started)
		receive(l, "call", e.started)
		cancel()
		is(l, "caller", receive(l, "end of the call", ended).err, context.Canceled, false)
		same(l, "handler's context", receive(l, "end", e.ended), context.Canceled)
		close(e.release)
		same(l, "calls canceled", c.ep.stats.get(callsCanceled), 1)
		testkit.Eventually(l, waitTimeout, "late reply", func() bool { return c.ep.stats.get(repliesUnexpected) == 1 })
		same(l, "other calls", len(other), 0)
		c.Close()
		is(l, "the other", receive(l, "end of the other call", other).err, ErrClosed, false)
		same(l, "its handler's context", receive(l, "end", e.ended), context.Canceled)
		testkit.Eventually(l, waitTimeout, "end at the server", func() bool { return h.Conns() == 0 })
	})
}

// TestContextDeadline checks that a deadline in ctx alone fails the call, and that the peer is
// notified.
func TestContextDeadline(t *testing.T) {
	overAllTimed(t, func(l *harness) {
		e := newCtxRecorder()
		c, _ := l.pair(e)
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
		defer cancel()
		_, err := c.Call(ctx, &Request{Method: "m"})
		is(l, "caller", err, context.DeadlineExceeded, false)
		same(l, "handler's context", receive(l, "end", e.ended), context.DeadlineExceeded)
		close(e.release)
		in := receive(l, "call", e.started)
		same(l, "deadline on the wire", in.Deadline.IsZero(), true)
	})
}

// TestExpiredCallIsNotStarted checks that a call that arrives after its deadline is not started.
func TestExpiredCallIsNotStarted(t *testing.T) {
	l := &harness{t, sockets.System()}
	started := make(chan struct{}, 1)
	c, h := l.pair(methods{"m": func(*Incoming) { started <- struct{}{} }})
	r, err := c.Call(context.Background(), &Request{Method: "m", Meta: wire.Meta{Timeout: 1}}) // a microsecond
	if err != nil {
		t.Fatal(err)
	}
	defer r.Release()
	switch len(started) {
	case 0:
		same(t, "code", r.Code, codeDeadlineExceeded)
		same(t, "expired", h.stats.get(callsExpired), 1)
	default: // a very fast machine
		same(t, "code", r.Code, codeInternal)
	}
}

// TestMisbehavingHandlers checks that a handler harms only its own call if it never replies,
// ignores its context, or replies too often.
func TestMisbehavingHandlers(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		release := make(chan struct{})
		c, h := l.pair(methods{
			"silent":  func(*Incoming) {},
			"blocked": func(*Incoming) { hold(release) },
			"twice": func(in *Incoming) {
				_ = in.Reply(CodeOK, nil, []byte("1"))
				_ = in.Reply(codeInternal, nil, []byte("2"))
			},
			"echo": echo{}.ServeCall,
		})
		same(l, "code without a reply", receive(l, "answer", goCall(context.Background(), c, &Request{Method: "silent"})).code, codeInternal)
		same(l, "first of two replies", string(call(l, c, "twice", nil)), "1")
		ctx, cancel := context.WithCancel(context.Background())
		stuck := goCall(ctx, c, &Request{Method: "blocked"})
		testkit.Eventually(l, waitTimeout, "call", func() bool { return h.stats.get(callsReceived) == 3 })
		cancel()
		is(l, "caller of the stuck handler", receive(l, "end", stuck).err, context.Canceled, false)
		same(l, "meanwhile", string(call(l, c, "echo", []byte("e"))), "e")
		close(release)
		testkit.Eventually(l, waitTimeout, "late reply", func() bool { return c.ep.stats.get(repliesUnexpected) == 1 })
		same(l, "protocol errors", c.ep.stats.get(protocolErrors)+h.stats.get(protocolErrors), 0)
	})
}

// TestCloseCancelsHandlers checks that Close cancels the contexts of all handlers, including those
// of one-way calls and those that have replied. Otherwise it would wait for them forever.
func TestCloseCancelsHandlers(t *testing.T) {
	for name, reply := range map[string]bool{"waiting": false, "replied": true} {
		t.Run(name, func(t *testing.T) {
			l := &harness{t, sockets.System()}
			e := newCtxRecorder()
			close(e.release)
			c, h := l.pair(methods{"m": func(in *Incoming) {
				if reply {
					_ = in.Reply(CodeOK, nil, nil)
				}
				e.ServeCall(in)
			}})
			answered := goCall(context.Background(), c, &Request{Method: "m"})
			if err := c.Notify(&Request{Method: "m"}); err != nil {
				t.Fatal(err)
			}
			receive(t, "call", e.started)
			receive(t, "notification", e.started)
			if reply {
				same(t, "code", receive(t, "answer", answered).code, CodeOK)
			}
			closed := make(chan struct{})
			go func() { h.Close(); close(closed) }()
			receive(t, "end of Close", closed)
			same(t, "contexts ended", len(e.ended), 2)
			if !reply {
				is(t, "caller", receive(t, "answer", answered).err, ErrClosed, false)
			}
		})
	}
}
