// Package workerpool runs tasks on reused goroutines. A burst of short tasks runs on a few of them,
// without a goroutine switch for each. It does not limit concurrency: a task that blocks never
// delays another.
package workerpool

import (
	"slices"
	"sync"
)

const (
	// maxIdle is how many idle goroutines a pool keeps. Any others exit.
	maxIdle = 256
	// maxRetained is the largest capacity of the queue that an idle pool keeps.
	maxRetained = 4096
)

// Pool runs the submitted tasks. The zero value is ready, and safe for concurrent use.
//
// Invariant: while tasks are queued, waking is set: one worker is runnable and has no task yet. So
// the queue advances even if every running task blocks. Once closed is set, idle stays empty.
type Pool struct {
	workers sync.WaitGroup

	mu     sync.Mutex
	queue  []Task // queue[head:] are waiting
	head   int
	waking bool
	idle   []chan bool // a stack, because the latest worker's memory is most likely cached
	closed bool
}

// Task is a unit of work. Run may block or call runtime.Goexit.
type Task interface{ Run() }

type funcTask func()

func (f funcTask) Run() { f() }

// Go submits a function.
func (p *Pool) Go(f func()) { p.Submit(funcTask(f)) }

// Submit runs task on another goroutine. It never blocks, and still works after Close.
func (p *Pool) Submit(task Task) {
	p.mu.Lock()
	p.queue = append(p.queue, task)
	p.wakeAndUnlock()
}

// wakeAndUnlock wakes or starts a worker if tasks are queued and none is waking. It releases mu.
func (p *Pool) wakeAndUnlock() {
	if p.waking || p.head == len(p.queue) {
		p.mu.Unlock()
		return
	}
	p.waking = true
	last := len(p.idle) - 1
	if last < 0 {
		p.workers.Add(1)
		p.mu.Unlock()
		go p.work()
		return
	}
	wake := p.idle[last]
	p.idle = p.idle[:last]
	p.mu.Unlock()
	wake <- true
}

func (p *Pool) work() {
	defer p.workers.Done()
	wake := make(chan bool, 1)
	for woken := true; woken; woken = <-wake {
		p.mu.Lock()
		p.waking = false
		for p.head < len(p.queue) {
			task := p.popLocked()
			p.wakeAndUnlock() // the task may block, so another worker must take the remaining tasks
			task.Run()
			p.mu.Lock()
		}
		if p.closed || len(p.idle) == maxIdle {
			p.mu.Unlock()
			return
		}
		p.idle = append(p.idle, wake)
		p.mu.Unlock()
	}
}

// popLocked removes the oldest task. It compacts the queue once half of it is consumed.
func (p *Pool) popLocked() Task {
	task := p.queue[p.head]
	if p.head++; 2*p.head >= len(p.queue) {
		p.queue = slices.Delete(p.queue, 0, p.head)
		p.head = 0
		if len(p.queue) == 0 && cap(p.queue) > maxRetained {
			p.queue = nil
		}
	}
	return task
}

// Close makes goroutines exit once the queue is empty. It does not wait for them, and is idempotent.
func (p *Pool) Close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	for _, wake := range p.idle {
		close(wake)
	}
	p.idle = nil
}

// Wait blocks until all goroutines have exited. Call it after Close and the last Submit.
func (p *Pool) Wait() { p.workers.Wait() }
