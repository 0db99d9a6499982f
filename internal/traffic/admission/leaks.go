package admission

import (
	"math"
	"math/bits"
	"sync/atomic"
	"time"
)

// LeakTimeouts is for how many timeouts work may keep its slot.
const LeakTimeouts = 3

// cohort counts the slots that leak at the same time. It saves a timer for each.
//
// Invariant: held is negative exactly if the cohort is no longer in Queue.cohorts. Its slots are then free.
type cohort struct {
	leaksAt time.Duration
	held    atomic.Int64
}

const closedCohort = math.MinInt64 / 2

// leakTime rounds down by at most a sixteenth, so that few cohorts exist.
func (s *Slot) leakTime() time.Duration {
	hold := LeakTimeouts * min(s.timeout, noBudget)
	grid := time.Duration(1) << bits.Len64(uint64(hold/32))
	return (s.began + hold) &^ (grid - 1)
}

// joinLatestCohort reports whether the latest cohort fits s.
func (q *Queue) joinLatestCohort(s *Slot) bool {
	s.cohort = q.latestCohort.Load()
	return s.cohort != nil && s.cohort.leaksAt == s.leakTime() && s.cohort.held.Add(1) > 0
}

func (q *Queue) joinCohortLocked(s *Slot) {
	at := s.leakTime()
	if q.cohorts[at] == nil {
		q.reapLocked(s.began)
		q.cohorts[at] = &cohort{leaksAt: at}
	}
	s.cohort = q.cohorts[at]
	s.cohort.held.Add(1)
	q.latestCohort.Store(s.cohort)
}

// reapLocked frees the slots that have leaked, and forgets the empty cohorts.
func (q *Queue) reapLocked(now time.Duration) {
	for at, c := range q.cohorts {
		if c.held.CompareAndSwap(0, closedCohort) {
			delete(q.cohorts, at)
		} else if at <= now {
			delete(q.cohorts, at)
			leaked := c.held.Swap(closedCohort)
			q.running.Add(-leaked)
			q.leaked.Add(uint64(leaked))
			q.log.Error().Int64("handlers", leaked).Msg("handlers have leaked: they still run after three timeouts, and no longer count towards the concurrency")
		}
	}
}

// free gives the slot back, unless it has leaked.
func (s *Slot) free() {
	if s.cohort.held.Add(-1) >= 0 {
		s.queue.running.Add(-1)
	}
}
