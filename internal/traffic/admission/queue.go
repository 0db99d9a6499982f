package admission

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// BackgroundWait is the longest time for which the delivery of a message waits for a slot.
	BackgroundWait = 10 * time.Second

	// yieldInterval is how often background work checks whether calls still wait.
	yieldInterval = 100 * time.Millisecond
)

// Memory bounds the bytes that wait in the queues of one node.
type Memory interface {
	// Reserve counts bytes if they fit, and reports whether it did.
	Reserve(bytes int) bool
	// Add counts bytes even if they do not fit. Negative ones are given back.
	Add(bytes int)
}

// Work describes something that needs a slot.
type Work struct {
	Lane Lane
	// Flow names a group, such as a kind. The flows of one lane take turns.
	Flow string
	// Bytes is the size of its request.
	Bytes int
	// Deadline is when it must be complete. Work without one waits for as long as it takes, is never
	// rejected, and does not count towards the Memory.
	Deadline time.Time
	// MaxWait, if set, is the part of the time until Deadline that is meant for waiting.
	MaxWait time.Duration
}

// Queue hands out a limited number of slots. Work that finds none waits, unless it would then miss its deadline.
// Create it with NewCallQueue, NewBackgroundQueue or NewWindow. It is safe for concurrent use.
//
// Invariant: work waits only while all slots are taken or it yields to calls, and no work gets a slot ahead of work that waits.
type Queue struct {
	// These three let work pass without mu while nothing waits. Only running changes without it.
	running atomic.Int64
	waiting atomic.Int64
	limit   atomic.Int64

	created time.Time
	memory  Memory // nil: unbounded
	// yields reports whether more important work is waiting for the same resource. It may be nil.
	yields func() bool

	mu        sync.Mutex
	policy    policy
	maxSlots  int // the fixed cap on the limit; 0 if there is none
	lanes     lanes
	bytes     int // of the waiters
	pace      pace
	overload  overload
	busySince time.Duration // work has been waiting since then
	ticking   bool          // the timer for tick is set
}

// policy decides how many slots a Queue has. It does no I/O, and reads no clock.
type policy interface {
	limit() int
	// observe reports completed work.
	observe(s sample, now pressure)
	// saturated reports whether more slots would not raise the throughput, so that the wait can be predicted.
	saturated(now pressure) bool
	// setCap tells it the fixed cap on the limit, or 0.
	setCap(slots int)
	// tickInterval is how often to call tick while work waits. It is 0 if only completed work changes the limit.
	tickInterval() time.Duration
	// tick lets the limit change without evidence from completed work.
	tick(spareCPU bool)
}

// sample describes one piece of completed work.
type sample struct {
	// concurrency is the number of slots that were taken once it had its own.
	concurrency int
	// took is how long it has held its slot, without the time for which it was idle.
	took time.Duration
	// budget is how much time it had left when it arrived.
	budget time.Duration
	// late means that it has run until about its deadline.
	late bool
	// idle is the argument of Release, and expired is late with that time included.
	idle    time.Duration
	expired bool
}

// pressure describes the work that wants slots.
type pressure struct {
	running int
	waiting int
	// rejecting means that work was rejected a moment ago.
	rejecting bool
}

// noBudget is the budget of work without a deadline.
const noBudget = 24 * time.Hour

// NewCallQueue returns the queue for the calls of one method. It limits them only once they are about to miss their
// deadlines.
func NewCallQueue(memory Memory) *Queue { return newQueue(newController(callTuning), memory) }

// NewBackgroundQueue returns the queue for the background work of one kind. It has as many slots as raise the
// throughput. While callsWait returns true, it uses only a minimum share of them. Both arguments may be nil.
func NewBackgroundQueue(memory Memory, callsWait func() bool) *Queue {
	q := newQueue(newController(backgroundTuning), memory)
	q.yields = callsWait
	return q
}

// NewWindow returns the queue for one process of an app. A slot stands for a call that was sent, and that the
// process has not started yet.
func NewWindow() *Queue { return newQueue(newStartWindow(), nil) }

func newQueue(p policy, memory Memory) *Queue {
	q := &Queue{created: time.Now(), memory: memory, policy: p}
	q.limit.Store(int64(p.limit()))
	return q
}

// SetMax caps the number of slots, and lets the queue use that many until the latency shows queueing. 0 removes
// the cap.
func (q *Queue) SetMax(slots int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.maxSlots = slots
	q.policy.setCap(slots)
	q.dispatchLocked()
}

// Stats describes a Queue at one moment.
type Stats struct {
	Limit   int
	Running int
	Waiting int
}

// Stats returns the current state.
func (q *Queue) Stats() Stats {
	return Stats{Limit: int(q.limit.Load()), Running: int(q.running.Load()), Waiting: int(q.waiting.Load())}
}

// Used reports whether any work has had a slot.
func (q *Queue) Used() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.pace.samples > 0 || q.running.Load() > 0
}

// Slot is the permission to run. Call Release or Abandon exactly once.
type Slot struct {
	queue       *Queue
	concurrency int
	began       time.Duration // since the queue was created
	left        time.Duration // from then until the deadline
	waited      time.Duration // before that
}

// TryAcquire takes a slot if one is free and no work waits. deadline may be zero.
func (q *Queue) TryAcquire(deadline time.Time) (_ Slot, ok bool) {
	if q.waiting.Load() > 0 {
		return Slot{}, false
	}
	return q.take(deadline)
}

func (q *Queue) take(deadline time.Time) (_ Slot, ok bool) {
	limit := q.limit.Load()
	if q.yields != nil && q.yields() {
		limit = min(limit, max(limit/yieldDivisor, minLimit))
	}
	for {
		running := q.running.Load()
		if running >= limit {
			return Slot{}, false
		}
		if q.running.CompareAndSwap(running, running+1) {
			s := Slot{queue: q, concurrency: int(running + 1), began: time.Since(q.created), left: noBudget}
			if !deadline.IsZero() {
				s.left = deadline.Sub(q.created) - s.began
			}
			return s, true
		}
	}
}

// Acquire blocks until the work has a slot. It fails with a *Rejection, or with the cause of ctx.
func (q *Queue) Acquire(ctx context.Context, work Work) (Slot, error) {
	if slot, ok := q.TryAcquire(work.Deadline); ok {
		return slot, nil
	}
	w := q.Enqueue(work)
	select {
	case <-w.Ready():
		return w.Result()
	case <-ctx.Done():
		w.Cancel()
		return Slot{}, context.Cause(ctx)
	}
}

// Enqueue is Acquire for a caller that waits for other events too.
func (q *Queue) Enqueue(work Work) *Waiter {
	w := &Waiter{queue: q, work: work, arrived: time.Since(q.created), ready: make(chan struct{})}
	q.mu.Lock()
	defer q.mu.Unlock()

	if !work.Deadline.IsZero() {
		maxWait := work.maxWait()
		w.startBy = w.arrived + maxWait
		if w.err = q.reserveLocked(w); w.err != nil {
			close(w.ready)
			return w
		}
		w.expiry = time.AfterFunc(maxWait, func() {
			q.mu.Lock()
			defer q.mu.Unlock()
			q.removeLocked(w, q.rejectionLocked("no slot became free within %v", maxWait.Round(time.Millisecond)))
		})
	}
	q.lanes.push(w)
	if q.waiting.Add(1) == 1 {
		q.busySince = w.arrived
	}
	q.dispatchLocked() // A Release may have missed the new waiter.
	return w
}

// removeLocked ends the wait of w, unless it has ended. With a nil error, w must have its slot.
func (q *Queue) removeLocked(w *Waiter, err error) {
	if !q.lanes.remove(w) {
		return
	}
	q.waiting.Add(-1)
	if w.expiry != nil {
		w.expiry.Stop()
	}
	if w.bytes > 0 {
		q.bytes -= w.bytes
		q.memory.Add(-w.bytes)
	}
	w.err = err
	close(w.ready)
}

// dispatchLocked applies the policy's limit, and gives the free slots to waiters.
func (q *Queue) dispatchLocked() {
	limit := q.policy.limit()
	if q.maxSlots > 0 {
		limit = min(limit, q.maxSlots)
	}
	if int64(limit) != q.limit.Load() {
		q.limit.Store(int64(limit))
	}

	for q.waiting.Load() > 0 {
		w := q.lanes.next()
		slot, ok := q.take(w.work.Deadline)
		if !ok {
			q.scheduleTickLocked()
			return
		}
		w.slot = slot
		w.slot.waited = slot.began - w.arrived
		if w.work.MaxWait > 0 { // The unused wait is not available for running.
			w.slot.left -= max(w.work.MaxWait-w.slot.waited, 0)
		}
		q.lanes.served(w)
		q.removeLocked(w, nil)
	}
}

// scheduleTickLocked sets the timer for the policy's next tick, if it wants one.
func (q *Queue) scheduleTickLocked() {
	interval := q.policy.tickInterval()
	if yielding := q.yields != nil && q.running.Load() < q.limit.Load(); yielding && interval == 0 {
		interval = yieldInterval
	}
	if q.ticking || interval == 0 {
		return
	}
	q.ticking = true
	time.AfterFunc(interval, func() {
		spareCPU := hasSpareCPU()
		q.mu.Lock()
		defer q.mu.Unlock()
		q.ticking = false
		if q.waiting.Load() > 0 {
			q.policy.tick(spareCPU)
		}
		q.dispatchLocked()
	})
}

// Release frees the slot of work that has run. idle is the part of that time for which it has used nothing that the
// slots protect, such as a wait for its entity's turn.
func (s Slot) Release(idle time.Duration) {
	q := s.queue
	now := time.Since(q.created)
	held := now - s.began
	q.running.Add(-1)
	if q.waiting.Load() > 0 {
		q.mu.Lock()
	} else if !q.mu.TryLock() {
		return // One sample is not worth contention.
	}
	defer q.mu.Unlock()

	almostAll := s.left - s.left/10
	late := held-idle >= almostAll
	q.pace.observe(held, s.concurrency, late)
	q.policy.observe(sample{
		concurrency: s.concurrency,
		took:        held - idle,
		budget:      s.waited + s.left,
		late:        late,
		idle:        idle,
		expired:     held >= almostAll,
	}, q.pressureLocked(now))
	if q.waiting.Load() > 0 {
		q.shedLocked(now)
	}
	q.dispatchLocked()
}

// Abandon frees the slot of work that has not run. Unlike Release, it records no latency sample.
func (s Slot) Abandon() {
	q := s.queue
	q.running.Add(-1)
	if q.waiting.Load() > 0 {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.dispatchLocked()
	}
}
