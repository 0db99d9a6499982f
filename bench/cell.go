package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

// cell is one combination of a peer, a size and a number of callers.
type cell struct {
	peer    string
	size    int // bytes of the body
	callers int // goroutines that make calls, one at a time each
}

// String names the cell for messages.
func (c cell) String() string {
	return fmt.Sprintf("%s, %s, %s", c.peer, sizeText(c.size), benchkit.CallersText(c.callers))
}

// sample is the result of one measurement of a cell.
type sample struct {
	round          int
	callsPerSecond float64
	p50, p99       time.Duration
}

// timing holds the warm-up and measurement durations of a cell.
type timing struct {
	warm, window time.Duration
}

// slowWindow caps how far the measurement window is extended for a slow peer. Without the
// extension, the window would cover one burst of replies, or none.
const slowWindow = 300 * time.Millisecond

// drainTimeout is how long callers may take to return after the window closes before their calls
// count as lost.
const drainTimeout = 20 * time.Second

// The phases of a measurement. A call counts if it completes in phase measuring.
const (
	warming = iota
	measuring
	stopped
)

// load holds the running callers of one cell.
type load struct {
	phase   atomic.Int32
	replied sync.WaitGroup // each caller calls Done at its first reply or failure
	ended   sync.WaitGroup
	workers []*worker
}

// worker is one caller. Other goroutines read its fields only after it has exited.
type worker struct {
	calls uint64
	hist  benchkit.Histogram
	err   error
	_     [64]byte // keeps the counters of two workers out of one cache line
}

// measure runs a cell's load against p. The warm-up lasts until its time has elapsed and every
// caller has had a reply, so that connections are open and pools are full when the window begins.
func measure(ctx context.Context, p Peer, c cell, t timing) (sample, error) {
	l := &load{}
	every := sampling(c)
	for i := range c.callers {
		w := &worker{}
		l.workers = append(l.workers, w)
		body := bodyOf(c.size, i)
		call := p.Caller(body)
		l.replied.Add(1)
		l.ended.Go(func() { w.run(l, call, body, every, i) })
	}
	begin := time.Now()
	err := benchkit.Wait(ctx, t.warm)
	err = errors.Join(err, waitTimeout(drainTimeout, "a first reply", &l.replied))
	window := max(t.window, min(2*time.Since(begin), slowWindow))
	opened := time.Now()
	l.phase.Store(measuring)
	if err == nil {
		err = benchkit.Wait(ctx, window)
	}
	l.phase.Store(stopped)
	elapsed := time.Since(opened)
	if err = errors.Join(err, waitTimeout(drainTimeout, "the last reply", &l.ended)); err != nil {
		return sample{}, err
	}
	return l.sum(elapsed)
}

// sampling returns n such that callers time every nth call. Two clock reads cost up to a tenth of
// the fastest calls.
func sampling(c cell) int {
	if c.callers == 1 || c.size >= 16<<10 {
		return 1
	}
	return 8
}

// run makes calls until the load is stopped.
func (w *worker) run(l *load, call func() ([]byte, error), body []byte, every, offset int) {
	first := sync.OnceFunc(l.replied.Done)
	defer first()
	for n := offset; ; n++ {
		var start time.Time
		timed := n%every == 0
		if timed {
			start = time.Now()
		}
		reply, err := call()
		var took time.Duration
		if timed {
			took = time.Since(start)
		}
		if err == nil {
			err = checkReply(reply, body)
		}
		if err != nil {
			w.err = err
			return
		}
		switch l.phase.Load() {
		case warming:
			first()
		case measuring:
			w.calls++
			if timed {
				w.hist.Add(took)
			}
		default:
			return
		}
	}
}

// sum combines the counts of the workers into one sample.
func (l *load) sum(elapsed time.Duration) (sample, error) {
	var hist benchkit.Histogram
	var calls uint64
	for _, w := range l.workers {
		if w.err != nil {
			return sample{}, w.err
		}
		calls += w.calls
		hist.Merge(&w.hist)
	}
	if calls == 0 {
		return sample{}, errors.New("no call ended within the window: measure longer")
	}
	return sample{callsPerSecond: float64(calls) / elapsed.Seconds(), p50: hist.Quantile(0.50), p99: hist.Quantile(0.99)}, nil
}

// bodyOf returns the body of a caller. Its first and last byte differ from those of all other
// callers.
func bodyOf(size, caller int) []byte {
	body := make([]byte, size)
	for i := range body {
		body[i] = byte(i)
	}
	body[size-1] = byte(caller >> 8)
	body[0] = byte(caller)
	return body
}

// checkReply detects replies that are short or belong to another caller. It is cheap enough not to
// affect the measurement.
func checkReply(reply, body []byte) error {
	last := len(body) - 1
	if len(reply) != len(body) || reply[0] != body[0] || reply[last] != body[last] {
		return fmt.Errorf("wrong reply: %d bytes %.8x… for %d bytes %.8x…", len(reply), reply, len(body), body)
	}
	return nil
}

// waitTimeout waits for wg and returns an error after d.
func waitTimeout(d time.Duration, what string, wg *sync.WaitGroup) error {
	done := make(chan struct{})
	go func() {
		wg.Wait()
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-time.After(d):
		return fmt.Errorf("callers wait for %s since %v", what, d)
	}
}
