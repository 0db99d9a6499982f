package mux

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/transport/wire"
)

// TestInlineHandlers mixes inline calls, one-way calls and calls on workers on one connection. Each
// must get its own answer, and inline calls must run one at a time.
func TestInlineHandlers(t *testing.T) {
	overAllParallel(t, func(l *harness) {
		var running, oneWay atomic.Int32
		c, h := l.pair(inliner{methods{
			"inline": func(in *Incoming) {
				if running.Add(1) != 1 {
					l.Error("two inline calls of one connection at once")
				}
				same(l, "inline", in.Inline(), true)
				defer running.Add(-1)
				if in.OneWay() {
					oneWay.Add(1)
				}
				_ = in.Reply(CodeOK, nil, in.Body)
				_ = in.Reply(codeInternal, nil, nil)
			},
			"inline none": func(*Incoming) {},
			"echo":        echo{}.ServeCall,
		}})
		var wg sync.WaitGroup
		for i := range 20 {
			wg.Go(func() {
				for n := range 50 {
					body := fmt.Sprint(i, " ", n)
					same(l, "inline", string(call(l, c, "inline", []byte(body))), body)
					same(l, "worker", string(call(l, c, "echo", []byte(body))), body)
					if err := c.Notify(&Request{Method: "inline"}); err != nil {
						l.Error(err)
					}
				}
			})
		}
		wg.Wait()
		testkit.Eventually(l, waitTimeout, "one-way calls", func() bool { return oneWay.Load() == 1000 })
		r, err := c.Call(context.Background(), &Request{Method: "inline none"})
		if err != nil {
			l.Fatal(err)
		}
		same(l, "no reply", r.Code, codeInternal)
		r.Release()
		testkit.Eventually(l, waitTimeout, "no calls in flight", h.far(l).server.calls.empty)
		same(l, "served", h.served.Load(), 0)
	})
}

// TestInlineContext checks that the context of an inline call has its deadline and is canceled with the
// call.
func TestInlineContext(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		contexts := make(chan context.Context, 2)
		serve := func(in *Incoming) {
			ctx := in.Context()
			if ctx.Err() != nil {
				l.Errorf("the context has ended: %v", ctx.Err())
			}
			contexts <- ctx
			_ = in.Reply(CodeOK, nil, nil)
		}
		c, _ := l.pair(inliner{methods{"inline": serve, "worker": serve}})
		for _, method := range []string{"inline", "worker"} {
			r, err := c.Call(context.Background(), &Request{Method: method, Deadline: time.Now().Add(time.Hour)})
			if err != nil {
				l.Fatal(err)
			}
			r.Release()
			ctx := receive(l, "context", contexts)
			if deadline, ok := ctx.Deadline(); !ok || time.Until(deadline) > time.Hour || time.Until(deadline) < time.Hour-time.Minute {
				l.Errorf("%s: deadline %v, %v", method, deadline, ok)
			}
			receive(l, "end of the context", ctx.Done())
			same(l, method, ctx.Err(), context.Canceled)
		}
	})
}

// TestDrainWhileInline checks that a drain waits for a running inline call, and for a long reply to
// it.
func TestDrainWhileInline(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		l.bulk()
		for _, size := range []int{10, wire.Chunk + 1, 2 * defaultWindow} {
			started, release := make(chan struct{}), make(chan struct{})
			h := l.host(Config{Name: "b", Handler: inliner{methods{"inline": func(in *Incoming) {
				close(started)
				hold(release)
				_ = in.Reply(CodeOK, nil, make([]byte, size))
			}}}})
			c := l.dial(l.endpoint(Config{Name: "a"}), h)
			ended := goCall(context.Background(), c, &Request{Method: "inline"})
			receive(l, "call", started)
			drained := make(chan struct{})
			go func() { h.Drain(context.Background()); close(drained) }()
			testkit.Eventually(l, waitTimeout, "goaway", func() bool { return c.goaway.Load() })
			same(l, "drained before the call's end", len(drained), 0)
			close(release)
			same(l, "answer", receive(l, "answer", ended), answer{})
			receive(l, "end of Drain", drained)
			same(l, "served", h.served.Load(), 0)
		}
	})
}

// TestInlineFallsBackWhenCongested checks that inline calls move to workers when much data is
// queued. Workers may wait for room, but the reader must not.
func TestInlineFallsBackWhenCongested(t *testing.T) {
	l := &harness{t, memnet.New(1024)}
	h := l.host(Config{Name: "b", Limits: Limits{MaxQueued: 64 << 10, MaxCalls: 50, WriteTimeout: time.Hour}, Handler: inliner{methods{
		"inline": func(in *Incoming) { _ = in.Reply(CodeOK, nil, make([]byte, 10_000)) },
	}}})
	r := l.rawClient(h)
	const calls = 40
	for id := range uint64(calls) {
		r.sendCall(2*id+1, "inline")
	}
	testkit.Eventually(t, waitTimeout, "all calls", func() bool { return h.stats.get(callsReceived) == calls })
	if queued := h.far(t).out.waiting(); queued > 2*64<<10 {
		t.Errorf("%d bytes are queued", queued)
	}
	answered := map[uint64]bool{}
	for range calls {
		answered[r.skipTo(wire.KindReply).ID] = true
	}
	same(t, "answers", len(answered), calls)
}
