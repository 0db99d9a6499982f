package admission

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
)

const (
	// BackgroundWait is the longest time for which the delivery of a message waits for a slot.
	BackgroundWait = 10 * time.Second

	// tickInterval is how often a queue with waiters looks for leaked slots.
	tickInterval = 250 * time.Millisecond
)

// Work describes something that needs a slot.
type Work struct {
	Lane Lane
	// Flow names a group, such as a kind. The flows of one lane take turns.
	Flow string
	// Bytes is the size of its request.
	Bytes int
	// Sender identifies the process that has sent it. When the Memory is full, the senders of a lane get equal shares.
	Sender uint64
	// Deadline is when it must be complete. Work without one waits for as long as it takes, is never
	// rejected, and does not count towards the Memory.
	Deadline time.Time
	// MaxWait, if set, is the part of the time until Deadline that is meant for waiting.
	MaxWait time.Duration
	// Timeout is how long background work may run once it has its slot.
	Timeout time.Duration
	// Lease, if not nil, must be valid when waiting work gets its slot. TryAcquire does not check it.
	Lease Lease
	// Requeued puts the work at the front of its flow, because it has given a slot back without running.
	Requeued bool
}

// Queue hands out a limited number of slots. Work that finds none waits, unless it would then miss its deadline.
// Create it with NewMethod, NewBackgroundQueue or NewWindow. It is safe for concurrent use.
//
// Invariant: work waits only while all slots are taken, or while its lease has lapsed. New work passes only waiters with a lapsed lease.
type Queue struct {
	// These three let work pass without mu while nothing waits. Only running changes without it.
	running atomic.Int64
	waiting atomic.Int64 // in lanes
	limit   atomic.Int64

	created time.Time
	memory  *Memory // nil: unbounded
	bytes   int     // of the waiters; memory guards it
	log     zerolog.Logger
	// isForCompute means that work may wait to the last moment, that the queue predicts no wait until a waiter has run out of
	// time, and that it stays short during a lasting overload.
	isForCompute bool
	computed     atomic.Int64 // the sum of the time slices since a slot has last yielded; see TimeSlice

	timeout      atomic.Int64 // of its method, or of its longest step so far
	latestCohort atomic.Pointer[cohort]
	leaked       atomic.Uint64

	mu        sync.Mutex
	policy    policy
	crashes   crashLimit
	cohorts   map[time.Duration]*cohort // by leaksAt
	lanes     lanes
	parked    map[Lease]*parkedWaiters
	arrivals  uint64 // of waiters, so far
	pace      pace
	overload  overload
	busySince time.Duration // work has been waiting since then
	lastBusy  time.Duration // when work last had to wait
	ticker    *time.Timer   // set while work waits
}

// noBudget is the time that work without a deadline has.
const noBudget = 24 * time.Hour

// NewBackgroundQueue returns a queue for work with a Timeout. memory may be nil. maxSlots is as for SetMax.
func NewBackgroundQueue(memory *Memory, maxSlots int) *Queue {
	return newQueue(&byThroughput{declared: maxSlots}, memory)
}

// NewWindow returns the queue for one process of an app. A slot stands for a call that was sent, and that the
// process has not started yet.
func NewWindow() *Queue { return newQueue(newStartWindow(), nil) }

func newQueue(p policy, memory *Memory) *Queue {
	q := &Queue{
		created: time.Now(), memory: memory, policy: p,
		cohorts: map[time.Duration]*cohort{}, parked: map[Lease]*parkedWaiters{},
	}
	q.limit.Store(int64(p.limit(pressure{})))
	return q
}

// SetMax makes a background queue start with that many slots, and never use more. 0 removes the cap.
func (q *Queue) SetMax(slots int) { q.setPolicy(&byThroughput{declared: slots}) }

func (q *Queue) setPolicy(p policy) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.policy = p
	q.dispatchLocked(time.Since(q.created))
}

// Stats describes a Queue at one moment.
type Stats struct {
	Limit   int // 0: none
	Running int
	Waiting int
	Leaked  uint64 // slots so far that were taken back after three timeouts
}

// Add adds the values of another queue.
func (s *Stats) Add(other Stats) {
	s.Limit += other.Limit
	s.Running += other.Running
	s.Waiting += other.Waiting
	s.Leaked += other.Leaked
}

// Stats returns the current state.
func (q *Queue) Stats() Stats {
	q.refresh()
	stats := q.stats()
	if stats.Limit == unlimited {
		stats.Limit = 0
	}
	return stats
}

func (q *Queue) stats() Stats {
	return Stats{Limit: int(q.limit.Load()), Running: int(q.running.Load()), Waiting: int(q.waiting.Load()), Leaked: q.leaked.Load()}
}

// refresh applies what has changed only because time has passed.
func (q *Queue) refresh() {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Since(q.created)
	q.reapLocked(now)
	if q.dispatchLocked(now); q.ticker != nil {
		q.ticker.Reset(tickInterval)
	}
}

// Used reports whether any work has had a slot.
func (q *Queue) Used() bool { return q.latestCohort.Load() != nil }

// Slot is the permission to run. Call Release, Abandon or Crashed exactly once.
type Slot struct {
	queue       *Queue
	cohort      *cohort
	concurrency int
	began       time.Duration // since the queue was created
	left        time.Duration // from then until the deadline
	waited      time.Duration // before that
	timeout     time.Duration // what it would have had without waits and withDeadline callers
}

// Waited returns how long the work has waited for the slot.
func (s Slot) Waited() time.Duration { return s.waited }

// TryAcquire takes a slot if one is free and no work waits.
func (q *Queue) TryAcquire(work Work) (s Slot, ok bool) {
	if q.waiting.Load() > 0 {
		return Slot{}, false
	}
	if s, ok = q.take(&work, 0); ok && !q.joinLatestCohort(&s) {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.joinCohortLocked(&s)
	}
	return s, ok
}

// take returns a slot without its cohort.
func (q *Queue) take(work *Work, waited time.Duration) (_ Slot, ok bool) {
	for {
		running := q.running.Load()
		if running >= q.limit.Load() {
			return Slot{}, false
		}
		if !q.running.CompareAndSwap(running, running+1) {
			continue
		}
		s := Slot{queue: q, concurrency: int(running + 1), began: time.Since(q.created), waited: waited}
		s.left = cmp.Or(work.Timeout, noBudget)
		s.timeout = s.left
		if work.Timeout == 0 && !work.Deadline.IsZero() {
			s.left = work.Deadline.Sub(q.created) - s.began
			s.timeout = max(cmp.Or(time.Duration(q.timeout.Load()), noBudget), waited+s.left)
		}
		return s, true
	}
}

// Acquire blocks until the work has a slot. It fails with a *Rejection, or with the cause of ctx.
func (q *Queue) Acquire(ctx context.Context, work Work) (Slot, error) {
	if slot, ok := q.TryAcquire(work); ok {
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
	rejectDisplaced(q.enqueue(w))
	return w
}

// enqueue gives w a slot, a place or a rejection. It returns the waiters whose memory w has taken.
func (q *Queue) enqueue(w *Waiter) (displaced []*Waiter) {
	work := w.work
	q.mu.Lock()
	defer q.mu.Unlock()

	if work.Deadline.IsZero() { // A step, whose timeout no method declares.
		q.timeout.Store(max(q.timeout.Load(), int64(work.Timeout)))
	}
	q.dispatchLocked(w.arrived) // The limit may have expired.
	if q.waiting.Load() == 0 && !w.hasLapsed() && q.grantLocked(w, w.arrived) {
		close(w.ready)
		return nil
	}
	q.lastBusy = w.arrived

	if !work.Deadline.IsZero() {
		maxWait := q.maxWaitLocked(work)
		w.startBy = w.arrived + maxWait
		if displaced, w.err = q.reserveLocked(w); w.err != nil {
			close(w.ready)
			return nil
		}
		w.expiry = time.AfterFunc(maxWait, func() {
			q.mu.Lock()
			defer q.mu.Unlock()
			q.removeLocked(w, q.rejectionLocked("no slot became free within %v", maxWait.Round(time.Millisecond)))
		})
	}
	if q.arrivals++; !work.Requeued {
		w.rank = q.arrivals
	}
	q.pushLocked(w, nil, w.arrived)
	q.dispatchLocked(w.arrived) // A Release may have missed the new waiter.
	return displaced
}

// pushLocked adds w to the lanes; see lanes.push.
func (q *Queue) pushLocked(w, earlier *Waiter, now time.Duration) {
	q.lanes.push(w, earlier)
	if q.waiting.Add(1) == 1 {
		q.busySince = now
		q.ticker = time.AfterFunc(tickInterval, q.refresh)
	}
}

// unlinkLocked takes w out of the lanes or its parkedWaiters, and reports whether it was in either.
func (q *Queue) unlinkLocked(w *Waiter) bool {
	if !q.lanes.remove(w) {
		return q.removeParkedLocked(w)
	}
	if q.waiting.Add(-1) == 0 {
		q.ticker.Stop()
		q.ticker = nil
	}
	return true
}

// removeLocked ends the wait of w, unless it has ended. With a nil error, w must have its slot.
func (q *Queue) removeLocked(w *Waiter, err error) {
	if !q.unlinkLocked(w) {
		return
	}
	if w.expiry != nil {
		w.expiry.Stop()
	}
	q.memory.refund(w)
	w.err = err
	close(w.ready)
}

// dispatchLocked applies the policy's limit, and gives the free slots to waiters.
func (q *Queue) dispatchLocked(now time.Duration) {
	if q.waiting.Load() > 0 {
		q.lastBusy = now
	}
	load := pressure{at: now, quiet: now - q.lastBusy, timeout: time.Duration(q.timeout.Load())}
	limit := int64(min(q.policy.limit(load), q.crashes.limit(load)))
	if limit != q.limit.Load() && q.limit.Swap(limit) == unlimited && q.isSafetyNetLocked() {
		q.log.Warn().Int64("limit", limit).
			Msg("most handlers time out, so the safety net limits how many run; set the method's concurrency to what its dependency can serve")
	}
	for q.waiting.Load() > 0 {
		w := q.lanes.next()
		if w.hasLapsed() {
			q.parkLocked(w)
			continue
		}
		if !q.grantLocked(w, now) {
			return
		}
		q.lanes.served(w)
		q.removeLocked(w, nil)
	}
}

func (q *Queue) isSafetyNetLocked() bool {
	_, ok := q.policy.(*safetyNet)
	return ok
}

// grantLocked gives w a slot if one is free.
func (q *Queue) grantLocked(w *Waiter, now time.Duration) (ok bool) {
	if w.slot, ok = q.take(&w.work, max(now-w.arrived, 0)); ok {
		q.joinCohortLocked(&w.slot)
	}
	return ok
}

// Release frees the slot of work that has returned err, which may be nil. idle is the part of that time for which it has
// used nothing that the slots protect, such as a wait for the store.
func (s Slot) Release(idle time.Duration, err error) {
	q := s.queue
	s.free()
	if q.waiting.Load() > 0 {
		q.mu.Lock()
	} else if !q.mu.TryLock() {
		return // One sample is not worth contention.
	}
	defer q.mu.Unlock()

	now := time.Since(q.created)
	result, isEvidence := s.sample(now, idle, err != nil)
	q.pace.observe(now-s.began, s.concurrency, result.outcome != inTime)
	q.crashes.observe()
	if isEvidence {
		q.policy.observe(result)
	}
	if q.waiting.Load() > 0 {
		q.shedLocked(now)
	}
	q.dispatchLocked(now)
}

// sample describes the work. Its timeout is no evidence if its caller has shortened that, or it was idle for much of it.
func (s *Slot) sample(now, idle time.Duration, failed bool) (_ sample, isEvidence bool) {
	held := now - s.began
	margin := s.timeout / 10
	result := sample{began: s.began, ended: now, concurrency: s.concurrency, took: max(held-idle, 0), timeout: s.timeout}
	switch {
	case held > s.left+margin:
		result.outcome = overdue
	case held >= s.left, failed && held >= s.left-margin/2: // Work gives up a little early, to tell its caller why.
		result.outcome = aborted
	}
	return result, result.outcome == inTime || s.waited+s.left-idle >= s.timeout-margin
}

// Abandon frees the slot of work that has not run. Unlike Release, it records no sample.
func (s Slot) Abandon() {
	if s.free(); s.queue.waiting.Load() > 0 {
		s.queue.refresh()
	}
}
