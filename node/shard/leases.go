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
	length  time.Duration
	granted map[process]lease
}

type lease struct {
	holder membership.Member
	expiry time.Time
}

// newLeases returns leases that exceed the holder's timeout by a sixteenth, in which its canceled functions can return.
func newLeases(timeout time.Duration) leases {
	return leases{length: timeout + timeout/16, granted: map[process]lease{}}
}

// grant records an answer to a process, and reports whether it may be given. Only a listed process gets one.
func (l *leases) grant(now time.Time, to process, members *membership.Snapshot) bool {
	maps.DeleteFunc(l.granted, func(_ process, one lease) bool { return !now.Before(one.expiry) })
	m, _ := members.Find(to.name)
	if m.Boot != to.boot {
		return false
	}
	if m.State != membership.StateDraining {
		l.granted[to] = lease{m, now.Add(l.length)}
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
