package admission

import (
	"fmt"
	"time"
)

const (
	// minBackgroundWaiters may wait for background slots, however few of those there are.
	minBackgroundWaiters = 64
	// Up to maxBriefWaiters may, if they are expected to get them within briefWait.
	maxBriefWaiters = 1024
	briefWait       = 500 * time.Millisecond

	// minBacklog is how long work must have been waiting before the queue trusts its prediction.
	minBacklog = 250 * time.Millisecond

	// The compute queue keeps at most 1/maxRunShare of a call's time for running.
	maxRunShare = 10
	// computeWaitDivisor shortens its waits during a lasting overload, because the garbage collector scans the stack of each waiter.
	computeWaitDivisor = 8

	// The bounds of Rejection.RetryAfter.
	minRetryAfter = 100 * time.Millisecond
	maxRetryAfter = 5 * time.Second
)

// Rejection is the error for work that has not started, because it could not have finished in time or did not fit
// into the queue.
type Rejection struct {
	Reason string
	// RetryAfter is when the queue expects to have room.
	RetryAfter time.Duration
}

// Error implements error.
func (r *Rejection) Error() string { return r.Reason }

// maxWaitLocked returns the longest time for which work that arrives now may wait. It keeps some of the time for running.
func (q *Queue) maxWaitLocked(work Work) time.Duration {
	switch {
	case work.MaxWait > 0:
		return work.MaxWait
	case q.isForCompute:
		left := time.Until(work.Deadline)
		return left - min(q.pace.hold(q.stats().Limit), left/maxRunShare)
	case q.isSafetyNetLocked():
		return time.Until(work.Deadline) / netWaitDivisor
	}
	return time.Until(work.Deadline) * 9 / 10
}

// remainingWaitLocked returns how much longer w can wait, and still expect to finish by its deadline.
func (q *Queue) remainingWaitLocked(w *Waiter, now time.Duration) time.Duration {
	timeout := w.startBy - now
	if w.work.MaxWait > 0 {
		return timeout
	}
	deadline := w.work.Deadline.Sub(q.created)
	hold := q.pace.hold(q.stats().Limit)
	margin := min(hold, deadline-w.startBy)
	needed := min(hold+margin, w.startBy-w.arrived)
	return min(timeout, deadline-now-needed)
}

// reserveLocked counts the memory of a new waiter, or returns why it must not wait. See Memory.charge for displaced.
func (q *Queue) reserveLocked(w *Waiter) (displaced []*Waiter, _ error) {
	stats := q.stats()
	timeout := q.remainingWaitLocked(w, w.arrived)
	// A queue that stays full would serve all work at the last moment, and any delay would make it late.
	if isSustained := q.overload.sustained(w.arrived); isSustained && q.isForCompute {
		timeout /= computeWaitDivisor
	} else if isSustained {
		timeout /= 2
	}
	if err := q.checkWaitLocked(q.lanes.ahead(w.work), w.arrived, timeout); err != nil {
		return nil, err
	}
	crowded := stats.Waiting >= max(2*stats.Limit, minBackgroundWaiters)
	brief := q.pace.samples > 0 && stats.Waiting < maxBriefWaiters && q.pace.timeFor(stats.Waiting, stats.Limit) < briefWait
	if w.work.MaxWait > 0 && crowded && !brief {
		return nil, q.rejectionLocked("%d others wait for its %d slots", stats.Waiting, stats.Limit)
	}
	displaced, fits := q.memory.charge(w)
	if !fits {
		return nil, q.rejectionLocked(memoryFull)
	}
	return displaced, nil
}

// checkWaitLocked returns a *Rejection if work behind that many others would wait for longer than timeout.
func (q *Queue) checkWaitLocked(ahead int, now, timeout time.Duration) error {
	if !q.overloadedLocked(now) {
		return nil
	}
	stats := q.stats()
	releases := ahead + stats.Running - stats.Limit + 1
	if wait := q.pace.timeFor(releases, stats.Limit); releases > 0 && wait > timeout {
		return q.rejectionLocked("it would wait about %v for a slot, but may wait only %v",
			wait.Round(time.Millisecond), max(timeout, 0).Round(time.Millisecond))
	}
	return nil
}

// overloadedLocked reports whether the queue can trust its predictions. After a stall or a cold start, the latencies look
// like those of an overload, but nothing has to wait for long.
func (q *Queue) overloadedLocked(now time.Duration) bool {
	hasLasted := q.overload.recent(now) || !q.isForCompute && q.waiting.Load() > 0 && now-q.busySince >= minBacklog
	return hasLasted && q.pace.samples == paceSamples && q.policy.saturated()
}

// shedLocked rejects the waiters that have arrived before the queue knew that they would be late.
func (q *Queue) shedLocked(now time.Duration) {
	if !q.overloadedLocked(now) {
		return
	}
	for q.waiting.Load() > 0 {
		first := q.lanes.next()
		if first.expiry == nil || q.remainingWaitLocked(first, now) >= 0 {
			break
		}
		q.removeLocked(first, q.rejectionLocked("it has waited for %v, and has too little time left to run",
			(now-first.arrived).Round(time.Millisecond)))
	}
	for _, w := range q.lanes.tails() {
		for w != nil && w.expiry != nil {
			// The margin keeps the noise of the prediction from rejecting what it has just admitted.
			others := q.lanes.ahead(w.work) - 1
			err := q.checkWaitLocked(others, now, q.remainingWaitLocked(w, now)*5/4)
			if err == nil {
				break
			}
			previous := w.previous()
			q.removeLocked(w, err)
			w = previous
		}
	}
}

// rejectionLocked asks for a retry once a quarter of the waiting work is done.
func (q *Queue) rejectionLocked(format string, args ...any) error {
	q.overload.rejected(time.Since(q.created))
	stats := q.stats()
	delay := q.pace.timeFor(stats.Waiting/4+1, stats.Limit)
	return &Rejection{Reason: fmt.Sprintf(format, args...), RetryAfter: min(max(delay, minRetryAfter), maxRetryAfter)}
}
