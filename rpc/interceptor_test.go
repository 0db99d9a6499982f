package rpc

import (
	"context"
	"runtime"
	"testing"
	"time"
)

func TestInfo(t *testing.T) {
	t.Parallel()
	if info, ok := InfoFrom(t.Context()); ok || info != nil {
		t.Errorf("outside of a handler there is %+v", info)
	}
	type (
		key   struct{}
		other struct{}
	)
	parent := context.WithValue(t.Context(), key{}, "value")
	ctx, info := WithInfo(parent, Info{Method: "a", Peer: "b", Keyed: true, Partition: 7, Attempt: 2}, "")
	derived, cancel := context.WithCancel(context.WithValue(ctx, other{}, 1))
	defer cancel()
	if got, ok := InfoFrom(derived); !ok || got != info || got.Partition != 7 {
		t.Errorf("a derived context has %+v, %v", got, ok)
	}
	if derived.Value(key{}) != "value" {
		t.Error("the parent's values are lost")
	}
	inner, its := WithInfo(ctx, Info{Method: "inner"}, "")
	if got, _ := InfoFrom(inner); got != its {
		t.Errorf("a call within a call has the info %+v", got)
	}
}

// A context derived from a handler's is canceled with it, with the same error. It needs no goroutine
// for that, whatever the type of the parent.
func TestServerContextPropagatesCancellation(t *testing.T) {
	t.Parallel()
	parents := map[string]func() (context.Context, context.CancelFunc){
		"cancel":   func() (context.Context, context.CancelFunc) { return context.WithCancel(t.Context()) },
		"deadline": func() (context.Context, context.CancelFunc) { return context.WithTimeout(t.Context(), time.Hour) },
		"own type": func() (context.Context, context.CancelFunc) { c := newOwnContext(); return c, c.cancel },
	}
	for name, parent := range parents {
		t.Run(name, func(t *testing.T) {
			outer, cancel := parent()
			defer cancel()
			ctx, _ := WithInfo(outer, Info{}, "")
			derived, done := context.WithTimeout(ctx, time.Hour)
			defer done()
			ran, stopped := make(chan struct{}), false
			context.AfterFunc(ctx, func() { close(ran) })
			stop := context.AfterFunc(ctx, func() { stopped = true })
			if !stop() {
				t.Error("an AfterFunc cannot be stopped")
			}
			cancel()
			for what, ch := range map[string]<-chan struct{}{"derived": derived.Done(), "AfterFunc": ran} {
				select {
				case <-ch:
				case <-time.After(10 * time.Second):
					t.Fatalf("%s did not end with the parent", what)
				}
			}
			if derived.Err() != context.Canceled || ctx.Err() != context.Canceled || stopped {
				t.Errorf("ended with %v, %v; a stopped AfterFunc ran: %v", derived.Err(), ctx.Err(), stopped)
			}
		})
	}
}

// ownContext is a context that does not come from package context, like the transport's.
type ownContext struct {
	context.Context
	mu    chan struct{} // one slot
	done  chan struct{}
	after map[*func()]bool
}

func newOwnContext() *ownContext {
	return &ownContext{
		Context: context.Background(), mu: make(chan struct{}, 1), done: make(chan struct{}), after: map[*func()]bool{},
	}
}

func (c *ownContext) Done() <-chan struct{} { return c.done }

func (c *ownContext) Err() error {
	select {
	case <-c.done:
		return context.Canceled
	default:
		return nil
	}
}

func (c *ownContext) AfterFunc(f func()) func() bool {
	c.mu <- struct{}{}
	defer func() { <-c.mu }()
	c.after[&f] = true
	return func() bool {
		c.mu <- struct{}{}
		defer func() { <-c.mu }()
		waiting := c.after[&f]
		delete(c.after, &f)
		return waiting
	}
}

func (c *ownContext) cancel() {
	c.mu <- struct{}{}
	defer func() { <-c.mu }()
	select {
	case <-c.done:
		return
	default:
		close(c.done)
	}
	for f := range c.after {
		go (*f)()
	}
	clear(c.after)
}

// A thousand derived contexts do not need a goroutine each.
func TestServerContextNeedsNoGoroutines(t *testing.T) {
	outer := newOwnContext()
	ctx, _ := WithInfo(outer, Info{}, "")
	before := runtime.NumGoroutine()
	var ends []context.CancelFunc
	for range 1000 {
		_, end := context.WithCancel(ctx)
		ends = append(ends, end)
	}
	if extra := runtime.NumGoroutine() - before; extra > 100 {
		t.Errorf("%d goroutines for 1000 contexts", extra)
	}
	for _, end := range ends {
		end()
	}
	if left := len(outer.after); left != 0 {
		t.Errorf("%d functions are left with the parent", left)
	}
}
