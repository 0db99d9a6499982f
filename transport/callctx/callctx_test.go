package callctx

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/simtime"
)

func TestCallContextWithoutDeadline(t *testing.T) {
	c := &Context{}
	_, ok := c.Deadline()
	same(t, "has a deadline", ok, false)
	same(t, "error", c.Err(), nil)
	same(t, "value", c.Value("key"), nil)
	done := c.Done()
	same(t, "channel", c.Done(), done)
	select {
	case <-done:
		t.Error("done before its end")
	default:
	}
	c.End(context.Canceled)
	testkit.Await(t, time.Minute, "end", done)
	same(t, "error", c.Err(), context.Canceled)
	c.End(context.DeadlineExceeded)
	same(t, "first reason", c.Err(), context.Canceled)
	same(t, "cause", context.Cause(c), context.Canceled)
}

// TestCallContextCanceledBeforeUse checks that it does not matter whether a context is done before
// or after its methods are called.
func TestCallContextCanceledBeforeUse(t *testing.T) {
	c := &Context{deadline: time.Now().Add(time.Hour)}
	c.End(context.Canceled)
	testkit.Await(t, time.Minute, "end", c.Done())
	ran := make(chan struct{})
	stop := c.AfterFunc(func() { close(ran) })
	testkit.Await(t, time.Minute, "function", ran)
	same(t, "stopped", stop(), false)
	if c.timer != nil {
		t.Error("an ended context has a timer")
	}
}

// TestCallContextDeadline checks that the deadline cancels the context exactly on time, by whichever
// method a caller waits. Time is virtual.
func TestCallContextDeadline(t *testing.T) {
	for name, ask := range map[string]func(*Context) error{
		"Done":   func(c *Context) error { <-c.Done(); return c.Err() },
		"select": func(c *Context) error { _ = c.Err(); <-c.Done(); return context.Cause(c) },
		"AfterFunc": func(c *Context) error {
			ch := make(chan error)
			c.AfterFunc(func() { ch <- c.Err() })
			return <-ch
		},
		"child": func(c *Context) error {
			child, cancel := context.WithCancel(c)
			defer cancel()
			<-child.Done()
			return child.Err()
		},
		"child with a deadline of its own": func(c *Context) error {
			child, cancel := context.WithTimeout(c, time.Hour)
			defer cancel()
			<-child.Done()
			return child.Err()
		},
		"Err, nobody waiting": func(c *Context) error {
			<-time.After(time.Second - time.Nanosecond) // virtual
			if err := c.Err(); err != nil {
				return fmt.Errorf("early: %w", err)
			}
			<-time.After(time.Nanosecond)
			return c.Err()
		},
	} {
		simtime.Test(t, func(t *testing.T) {
			start := time.Now()
			c := &Context{deadline: start.Add(time.Second)}
			deadline, ok := c.Deadline()
			if !ok || !deadline.Equal(c.deadline) {
				t.Errorf("%s: deadline %v, %v", name, deadline, ok)
			}
			same(t, name, ask(c), context.DeadlineExceeded)
			same(t, name+" after", time.Since(start), time.Second)
			same(t, name+" later", c.Err(), context.DeadlineExceeded)
		})
	}
}

func TestCallContextAfterFunc(t *testing.T) {
	c := &Context{}
	var ran atomic.Int32
	var wg sync.WaitGroup
	wg.Add(3)
	f := func() { ran.Add(1); wg.Done() }
	stop := c.AfterFunc(func() { t.Error("a stopped function ran") })
	for range 3 {
		c.AfterFunc(f) // the same function counts each time
	}
	same(t, "stopped", stop(), true)
	same(t, "stopped again", stop(), false)
	late := c.AfterFunc(func() {})
	c.End(context.Canceled)
	wg.Wait()
	same(t, "ran", ran.Load(), 3)
	same(t, "stopped after the end", late(), false)
}

// TestDerivedContextsNeedNoGoroutine checks that contexts derived from a call's context end with it
// and need no goroutine.
func TestDerivedContextsNeedNoGoroutine(t *testing.T) {
	c := &Context{deadline: time.Now().Add(time.Hour)}
	before := runtime.NumGoroutine()
	var children [50]context.Context
	for i := range children {
		var cancel context.CancelFunc
		children[i], cancel = context.WithCancel(c)
		defer cancel()
	}
	if n := runtime.NumGoroutine(); n > before {
		t.Errorf("%d goroutines for %d children", n-before, len(children))
	}
	same(t, "watchers", len(c.after), len(children))
	_, cancel := context.WithCancel(c)
	cancel()
	same(t, "watchers after a child's cancel", len(c.after), len(children))
	c.End(context.Canceled)
	for _, child := range children {
		testkit.Await(t, time.Minute, "end of a child", child.Done())
		same(t, "child", child.Err(), context.Canceled)
	}
}

// TestCallContextAllocations checks that a context is a single allocation until its channel or
// timer is needed.
func TestCallContextAllocations(t *testing.T) {
	var c *Context
	deadline := time.Now().Add(time.Hour)
	n := testing.AllocsPerRun(100, func() {
		c = &Context{deadline: deadline}
		_ = c.Err()
		c.End(context.Canceled)
	})
	same(t, "allocations", n, 1)
}

// TestCallContextConcurrentUse uses all methods concurrently, for the race detector, and checks
// that every waiter wakes up.
func TestCallContextConcurrentUse(t *testing.T) {
	for round := range 200 {
		c := &Context{}
		if round%2 == 0 {
			c.deadline = time.Now().Add(time.Duration(round) * time.Microsecond)
		}
		var wg sync.WaitGroup
		var ran atomic.Int32
		const each = 4
		wg.Add(each)
		for range each {
			wg.Go(func() { <-c.Done() })
			wg.Go(func() { c.AfterFunc(func() { ran.Add(1); wg.Done() }) })
			wg.Go(func() {
				child, cancel := context.WithCancel(c)
				<-child.Done()
				cancel()
			})
			wg.Go(func() { c.AfterFunc(func() {})() })
			wg.Go(func() { _ = c.Err() })
		}
		wg.Go(func() { c.End(context.Canceled) })
		wg.Wait()
		same(t, "functions run", ran.Load(), each)
	}
}

func same[T comparable](t testing.TB, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: %v, want %v", what, got, want)
	}
}

func TestShortenMovesARunningTimer(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		began := time.Now()
		c := new(Context)
		c.SetDeadline(began.Add(time.Hour))
		done := c.Done()
		c.Shorten(began.Add(time.Second))
		<-done
		same(t, "time", time.Since(began), time.Second)
		same(t, "error", c.Err(), context.DeadlineExceeded)
	})
}
