package shard

import (
	"maps"
	"slices"
	"time"
)

// ages knows since when processes have been members. A process that is younger than a lease may have a predecessor whose leases are
// still valid, and has forgotten them. So only a quorum of older processes is certain to include a granter of each holder. It is pure.
//
// Invariant: all times are of this node's monotonic clock, and none precedes the true one. Processes exchange only durations.
type ages struct {
	since map[process]time.Time
}

// note records that a process has been a member for at least age.
func (a *ages) note(now time.Time, p process, age time.Duration) {
	if known, ok := a.since[p]; !ok || now.Add(-age).Before(known) {
		a.since[p] = now.Add(-age)
	}
}

// of returns the age of a process, or 0 if it is unknown.
func (a *ages) of(now time.Time, p process) time.Duration {
	if since, ok := a.since[p]; ok {
		return now.Sub(since)
	}
	return 0
}

// quorumSince returns since when quorum of the processes have been members, or the zero time if there are too few.
func (a *ages) quorumSince(now time.Time, processes []process, quorum int) time.Time {
	var times []time.Time
	for _, p := range processes {
		a.note(now, p, 0)
		times = append(times, a.since[p])
	}
	if len(times) < quorum {
		return time.Time{}
	}
	slices.SortFunc(times, time.Time.Compare)
	return times[quorum-1]
}

// retain forgets all processes but the live ones.
func (a *ages) retain(isLive func(process) bool) {
	maps.DeleteFunc(a.since, func(p process, _ time.Time) bool { return !isLive(p) })
}
