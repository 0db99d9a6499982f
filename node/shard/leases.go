package shard

import (
	"maps"
	"slices"
	"time"

	"github.com/meshnode/meshnode/membership"
)

// leases records this node's answers to heartbeats. Each answer lets its holder count on this node for its quorum, even if gossip
// declares the holder dead meanwhile. It is pure.
//
// Invariant: a lease here ends after it has ended at its holder, who counts from the time when it sent the heartbeat.
type leases struct {
	timeout time.Duration // this node's own
	longest time.Duration // the longest timeout that this node has heard of, including its own
	granted map[process]lease
}

type lease struct {
	holder membership.Member
	expiry time.Time
}

func newLeases(timeout time.Duration) leases {
	return leases{timeout: timeout, longest: timeout, granted: map[process]lease{}}
}

// leaseLength exceeds the holder's timeout by a sixteenth, in which its canceled functions can return.
func leaseLength(timeout time.Duration) time.Duration { return timeout + timeout/16 }

// noteTimeout records the timeout of another process, which may have another profile.
func (l *leases) noteTimeout(timeout time.Duration) { l.longest = max(l.longest, timeout) }

// grant records an answer to a process with the given timeout, and reports whether it may be given. Only a listed process gets one.
func (l *leases) grant(now time.Time, to process, timeout time.Duration, members *membership.Snapshot) bool {
	maps.DeleteFunc(l.granted, func(_ process, one lease) bool { return !now.Before(one.expiry) })
	m, _ := members.Find(to.name)
	if m.Boot != to.boot {
		return false
	}
	l.noteTimeout(timeout)
	if m.State != membership.StateDraining {
		l.granted[to] = lease{m, now.Add(leaseLength(max(timeout, l.timeout)))}
	}
	return true
}

// latestExpiry returns until when some process may still run a group's keys on a lease from this node, although it is not among peers.
// It forgets the holders that have given up their keys, or that have exited for certain.
func (l *leases) latestExpiry(group string, peers []membership.Member, members *membership.Snapshot) (expiry time.Time) {
	for p, one := range l.granted {
		m, _ := members.Find(p.name)
		isLeaving := m.Boot == p.boot && m.State == membership.StateDraining
		isReplaced := m.Boot != p.boot && m.Addr == one.holder.Addr
		switch {
		case isLeaving, isReplaced:
			delete(l.granted, p)
		case one.holder.Services.HasName(group) && !hasProcess(peers, p):
			expiry = later(expiry, one.expiry)
		}
	}
	return expiry
}

func hasProcess(members []membership.Member, p process) bool {
	return slices.ContainsFunc(members, func(m membership.Member) bool { return m.Name == p.name && m.Boot == p.boot })
}
