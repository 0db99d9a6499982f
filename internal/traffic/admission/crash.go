package admission

import "time"

const (
	// After a crash, the limit grows by one part in crashGrowth, and at least by one slot, each time that all slots have been used.
	crashGrowth = 8
	// crashMemory is for how long a crash is remembered while no work has to wait.
	crashMemory = time.Minute
)

// crashLimit caps background work after its process has crashed, because too much work at once may have exhausted its memory.
// The zero value is no limit.
//
// Invariant: one crash lowers the limit once, however many calls it fails.
// All work that returns raises the limit, so no crash has a lasting effect.
type crashLimit struct {
	slots     float64
	crashedAt time.Duration
	running   int // how much work was running at crashedAt
}

func (c *crashLimit) limit(now pressure) int {
	if c.slots == 0 || c.slots >= unlimited || min(now.quiet, now.at-c.crashedAt) >= crashMemory {
		c.slots = 0
		return unlimited
	}
	return int(c.slots)
}

// crash reports whether it has lowered the limit. Only repeated crashes go below minBackgroundLimit.
func (c *crashLimit) crash(began, now time.Duration, running, limit int) bool {
	if isSameCrash := began < c.crashedAt; isSameCrash || running < 2 {
		return false
	}
	slots := max(running/2, min(limit/2, minBackgroundLimit))
	*c = crashLimit{slots: float64(slots), crashedAt: now, running: running}
	return true
}

// observe reports work that has returned.
func (c *crashLimit) observe() {
	switch {
	case c.slots == 0:
	case c.slots > float64(c.running+1): // The amount of work was not the cause.
		c.slots++
	default:
		c.slots += 1 / min(c.slots, crashGrowth)
	}
}

// Crashed frees the slot of work whose process has crashed. It returns the new limit if it has lowered that, and otherwise 0.
func (s Slot) Crashed() (limit int) {
	q := s.queue
	q.mu.Lock()
	now := time.Since(q.created)
	if stats := q.stats(); q.crashes.crash(s.began, now, stats.Running, stats.Limit) {
		q.dispatchLocked(now)
		limit = q.stats().Limit
	}
	q.mu.Unlock()
	s.Abandon()
	return limit
}
