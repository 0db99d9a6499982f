package workerpool

import (
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func (p *Pool) idleCount() int {
	synctest.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.idle)
}

func TestIdleWorkersAreLimitedAndReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running atomic.Int32
		p := new(Pool)
		defer p.Close()
		for _, n := range []int{2 * maxIdle, 1} {
			running.Store(0)
			release := make(chan struct{})
			for range n {
				p.Go(func() { running.Add(1); <-release })
			}
			if idle := p.idleCount(); idle != max(maxIdle-n, 0) || int(running.Load()) != n {
				t.Errorf("%d tasks: %d running, %d idle", n, running.Load(), idle)
			}
			close(release)
			if idle := p.idleCount(); idle != maxIdle {
				t.Errorf("after %d tasks: %d idle, want %d", n, idle, maxIdle)
			}
		}
	})
}

// The bubble fails the test if a worker is left behind.
func TestWaitAfterClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(Pool)
		p.Go(func() { time.Sleep(time.Second) })
		p.Go(runtime.Goexit)
		p.Go(func() {})
		synctest.Wait()
		start := time.Now()
		p.Close()
		p.Close()
		ran := false
		p.Go(func() { ran = true })
		p.Wait()
		if waited := time.Since(start); waited != time.Second || !ran {
			t.Errorf("waited %v, want 1s; task submitted after Close ran: %v", waited, ran)
		}
	})
}
