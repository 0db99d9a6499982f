package server

import (
	"sync"
	"time"
)

// localRunners run the calls that this node serves for itself. They reuse goroutines, because a
// stack that has grown to what handlers need is worth keeping. The goroutine that became idle last
// is reused first.
//
// Invariants: every channel in idle is empty and has a goroutine waiting at it. Once stopped is
// set, idle is empty.
type localRunners struct {
	mu      sync.Mutex
	idle    []chan *localCall
	stopped bool
	waiters sync.Pool // of *waiter
}

// maxIdleRunners is how many goroutines wait for the next call. More may exist while calls run, and
// end after them.
const maxIdleRunners = 256

// run runs c on an idle goroutine, else on a new one. It never blocks.
func (r *localRunners) run(c *localCall) {
	r.mu.Lock()
	if last := len(r.idle) - 1; last >= 0 {
		next := r.idle[last]
		r.idle = r.idle[:last]
		r.mu.Unlock()
		next <- c
		return
	}
	r.mu.Unlock()
	go r.loop(c)
}

// loop runs calls until the goroutine is no longer needed, or a handler ends it.
func (r *localRunners) loop(c *localCall) {
	next := make(chan *localCall, 1)
	for c != nil {
		c.run()
		if !r.rest(next) {
			return
		}
		c = <-next // nil once stopped
	}
}

// rest puts the goroutine that waits at next among the idle ones. It returns false if enough are
// idle or the node has stopped.
func (r *localRunners) rest(next chan *localCall) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stopped || len(r.idle) == maxIdleRunners {
		return false
	}
	r.idle = append(r.idle, next)
	return true
}

// stop ends the idle goroutines now, and the others when their calls have ended.
func (r *localRunners) stop() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stopped = true
	for _, next := range r.idle {
		close(next)
	}
	r.idle = nil
}

// waiter is what a caller on this node waits with: for an answer, and for the end of its time.
//
// Invariant: while a waiter is in a pool, answer is empty, nobody will send to it, and timer is
// stopped. So a waiter whose call goes on without its caller is left to the garbage collector.
type waiter struct {
	answer chan LocalResult // capacity 1
	timer  *time.Timer
}

// waiter returns a waiter whose timer ends after left.
func (r *localRunners) waiter(left time.Duration) *waiter {
	if w, ok := r.waiters.Get().(*waiter); ok {
		w.timer.Reset(left)
		return w
	}
	return &waiter{answer: make(chan LocalResult, 1), timer: time.NewTimer(left)}
}

// answered returns a waiter to the pool once its answer has been received.
func (r *localRunners) answered(w *waiter) {
	w.timer.Stop()
	r.waiters.Put(w)
}
