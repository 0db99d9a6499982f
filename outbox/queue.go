package outbox

import (
	"container/heap"
	"context"
	"slices"
	"time"
)

// keyQueue holds the pending calls of one key, in the order in which they were enqueued. Only the
// first is made. The others wait for it.
//
// Invariant: a queue is in schedule.queues while it has calls. It is in exactly one place at a
// time: in ready, in the heap of paused queues, or with a worker (by).
type keyQueue struct {
	key   string
	calls []*entry
	tries int       // consecutive failed attempts of the first call
	until time.Time // end of the pause
	index int       // in the heap; -1: not in it
	by    *worker   // the worker that makes the first call; nil: none
}

// worker makes calls, one at a time. Cancelling its context ends the attempt in progress.
//
// Invariant: ctx ends with the box, and has not ended when an attempt begins. sender.mu protects
// both fields.
type worker struct {
	ctx  context.Context
	stop context.CancelFunc
}

// renew gives the worker a new context, which ends with the box.
func (w *worker) renew(ctx context.Context) { w.ctx, w.stop = context.WithCancel(ctx) }

// pausing is a heap of queues, ordered by until.
type pausing []*keyQueue

func (p pausing) Len() int           { return len(p) }
func (p pausing) Less(i, j int) bool { return p[i].until.Before(p[j].until) }
func (p pausing) Swap(i, j int) {
	p[i], p[j] = p[j], p[i]
	p[i].index, p[j].index = i, j
}

func (p *pausing) Push(x any) {
	q := x.(*keyQueue)
	q.index = len(*p)
	*p = append(*p, q)
}

func (p *pausing) Pop() any {
	old := *p
	q := old[len(old)-1]
	old[len(old)-1] = nil
	*p = old[:len(old)-1]
	q.index = -1
	return q
}

// schedule decides which call is made next.
//
// Invariant: workers are those that run sender.work. There are at most Config.Concurrency of them.
// While running is set and queues are ready, each ready queue has a worker, unless that limit is
// reached. sender.mu protects all fields.
type schedule struct {
	queues  map[string]*keyQueue // by key
	pending int                  // the calls in all queues, and those that are not due yet
	ready   []*keyQueue          // first in, first out
	paused  pausing
	later   later // calls that are not due yet
	workers map[*worker]bool
	idle    []*worker   // retired workers, for reuse
	alarm   *time.Timer // fires for the first of paused and later; nil: not needed yet
	running bool        // calls are made: the node is ready and is not leaving
	leaving bool        // the node has left the table and is not back in it
}

// pushLocked appends a call to the queue of its key.
func (s *sender) pushLocked(e *entry) {
	q := s.schedule.queues[e.key]
	if q == nil {
		q = &keyQueue{key: e.key, index: -1}
		s.schedule.queues[e.key] = q
	}
	q.calls = append(q.calls, e)
	s.schedule.pending++
	if len(q.calls) == 1 {
		s.readyLocked(q)
	}
}

// popLocked removes the first call of a queue and makes the queue ready for the next one. The queue
// must be neither ready nor paused.
func (s *sender) popLocked(q *keyQueue) {
	q.calls[0] = nil
	q.calls = q.calls[1:]
	q.tries = 0
	s.schedule.pending--
	if len(q.calls) == 0 {
		delete(s.schedule.queues, q.key)
		return
	}
	s.readyLocked(q)
}

// removeLocked removes a call from its queue. No worker may be making the call.
func (s *sender) removeLocked(e *entry) {
	if s.isLaterLocked(e) {
		s.takeLocked(e)
		return
	}
	plan := &s.schedule
	q := plan.queues[e.key]
	if i := slices.Index(q.calls, e); i > 0 {
		q.calls = slices.Delete(q.calls, i, i+1)
		plan.pending--
		return
	}
	if q.index >= 0 {
		heap.Remove(&plan.paused, q.index)
	} else if i := slices.Index(plan.ready, q); i >= 0 {
		plan.ready = slices.Delete(plan.ready, i, i+1)
	}
	s.popLocked(q)
}

func (s *sender) readyLocked(q *keyQueue) {
	s.schedule.ready = append(s.schedule.ready, q)
	s.startWorkerLocked()
}

// startWorkerLocked starts a worker if one is needed and the limit allows it.
func (s *sender) startWorkerLocked() {
	plan := &s.schedule
	if !plan.running || len(plan.ready) == 0 || len(plan.workers) >= s.cfg.Concurrency {
		return
	}
	var w *worker
	if n := len(plan.idle) - 1; n >= 0 {
		w, plan.idle = plan.idle[n], plan.idle[:n]
	} else {
		w = &worker{}
		w.renew(s.ctx)
	}
	plan.workers[w] = true
	s.tasks.Go(func() { s.work(w) })
}

// nextLocked returns the first ready queue, which the worker now has. If there is none, it retires
// the worker and returns nil.
func (s *sender) nextLocked(w *worker) *keyQueue {
	plan := &s.schedule
	if !plan.running || len(plan.ready) == 0 {
		delete(plan.workers, w)
		plan.idle = append(plan.idle, w)
		return nil
	}
	q := plan.ready[0]
	plan.ready[0] = nil
	plan.ready = plan.ready[1:]
	if w.ctx.Err() != nil {
		w.renew(s.ctx)
	}
	q.by = w
	return q
}

// runLocked starts making calls, or stops starting new ones.
func (s *sender) runLocked(on bool) {
	plan := &s.schedule
	if plan.running = on && !s.closed; !plan.running {
		return
	}
	for range plan.ready {
		s.startWorkerLocked()
	}
	s.alarmLocked()
}

// begin starts making calls once the node is ready, because earlier calls could not be sent to any
// node. It reports whether there is nothing left to wait for.
func (s *sender) begin(ready bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	plan := &s.schedule
	if !plan.running && !plan.leaving && ready {
		s.runLocked(true)
	}
	return plan.running || plan.leaving
}

// pauseLocked makes a queue wait for d.
func (s *sender) pauseLocked(q *keyQueue, d time.Duration) {
	q.until = time.Now().Add(d)
	heap.Push(&s.schedule.paused, q)
	s.alarmLocked()
}

// alarmLocked sets the alarm for the first paused queue, or the first call that is not due yet.
func (s *sender) alarmLocked() {
	plan := &s.schedule
	d := time.Duration(-1)
	if len(plan.later.order) > 0 {
		d = min(max(time.Until(plan.later.order[0].until), 0), lookAgain)
	}
	if len(plan.paused) > 0 {
		if pause := max(time.Until(plan.paused[0].until), 0); d < 0 || pause < d {
			d = pause
		}
	}
	if d < 0 || !plan.running {
		return
	}
	if plan.alarm == nil {
		plan.alarm = time.AfterFunc(d, s.resume)
		return
	}
	plan.alarm.Reset(d)
}

// resume makes the queues ready whose pause is over, and schedules the calls that are due now.
func (s *sender) resume() {
	s.mu.Lock()
	defer s.mu.Unlock()
	plan := &s.schedule
	for now := time.Now(); len(plan.paused) > 0 && !plan.paused[0].until.After(now); {
		s.readyLocked(heap.Pop(&plan.paused).(*keyQueue))
	}
	s.takeDueLocked(time.Now())
	s.alarmLocked()
}

// retryNow makes all paused queues ready, because what they were waiting for may have happened.
func (s *sender) retryNow() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for plan := &s.schedule; len(plan.paused) > 0; {
		q := heap.Pop(&plan.paused).(*keyQueue)
		q.tries = 0
		s.readyLocked(q)
	}
}
