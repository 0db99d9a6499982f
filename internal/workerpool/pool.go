// Package workerpool runs tasks on reused goroutines, which saves growing a new stack for each
// task. It does not limit concurrency.
package workerpool

import "sync"

// maxIdle is how many idle goroutines a pool keeps. Any others exit after their task.
const maxIdle = 256

// Pool calls one function for each submitted task. It reuses the most recently idle goroutine
// first, because that stack is most likely in the CPU cache. It is safe for concurrent use.
//
// Invariant: every channel in idle is empty, and its worker is receiving from it or about to. Once
// closed is set, idle stays empty.
type Pool[T any] struct {
	run     func(T)
	workers sync.WaitGroup

	mu     sync.Mutex
	idle   []chan T
	closed bool
}

// New returns a pool that calls run for each task. run may block or call runtime.Goexit.
func New[T any](run func(T)) *Pool[T] { return &Pool[T]{run: run} }

// Submit runs task on an idle goroutine, or else on a new one. It never blocks, and still works
// after Close.
func (p *Pool[T]) Submit(task T) {
	p.mu.Lock()
	if last := len(p.idle) - 1; last >= 0 {
		next := p.idle[last]
		p.idle = p.idle[:last]
		p.mu.Unlock()
		next <- task
		return
	}
	p.mu.Unlock()
	p.workers.Add(1)
	go p.work(task)
}

func (p *Pool[T]) work(task T) {
	defer p.workers.Done()
	var next chan T // created on demand, because the extra workers of a burst never idle
	for ok := true; ok; task, ok = <-next {
		p.run(task)
		p.mu.Lock()
		if p.closed || len(p.idle) == maxIdle {
			p.mu.Unlock()
			return
		}
		if next == nil {
			next = make(chan T, 1)
		}
		p.idle = append(p.idle, next)
		p.mu.Unlock()
	}
}

// Close makes idle goroutines exit now, and busy ones after their task. It does not wait for them,
// and is idempotent.
func (p *Pool[T]) Close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	for _, next := range p.idle {
		close(next)
	}
	p.idle = nil
}

// Wait blocks until all goroutines have exited. Call it after Close and the last Submit.
func (p *Pool[T]) Wait() { p.workers.Wait() }
