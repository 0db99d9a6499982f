package shard

import (
	"maps"
	"slices"
	"time"
)

// ages records since when each process has been a member. It is pure.
//
// A restart forgets the leases that the previous process granted, and those stay valid for up to one lease length. So only a
// quorum of processes that are older than a lease is certain to include a granter of each lease holder.
//
// Invariant: no age is overestimated. All times are of this node's monotonic clock, and processes exchange only durations.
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

// quorumSince returns since when at least quorum of the processes have been members, or the zero time if there are too few.
// It records an unknown process with the age 0.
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
