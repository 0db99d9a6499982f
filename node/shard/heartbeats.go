package shard

import (
	"maps"
	"slices"
	"time"
)

// A quorum lasts for stepsPerTimeout steps after the heartbeats that have confirmed it were sent. It is renewed after dueStep,
// by as few members as it needs. If it is still not renewed after lateStep, all members are asked.
const (
	stepsPerTimeout = 8
	dueStep         = 2
	lateStep        = 3
)

// process is one run of a member.
type process struct {
	name string
	boot uint64
}

// heartbeats decides whom a node asks, so that each of its groups knows whether it has a quorum. Gossip cannot tell, because
// the smaller side of a partition is the last to notice it. It is pure.
//
// Invariant: an answer counts from the time when its heartbeat was sent. It counts for every group that the process
// has ever confirmed, because a process never loses a group. It counts for no longer than that process's own timeout, because
// after a restart that process waits only so long for the leases that it has forgotten.
type heartbeats struct {
	timeout time.Duration // this node's own
	peers   map[process]*peerBeats
}

type peerBeats struct {
	asked     time.Time            // for a group that it has confirmed
	answered  time.Time            // when the latest answered heartbeat was sent
	timeout   time.Duration        // the peer's own; 0 if it has not reported one
	confirmed map[string]bool      // the groups that it has
	queried   map[string]time.Time // when it was last asked for each other group
}

func (h *heartbeats) of(p process) *peerBeats {
	if h.peers[p] == nil {
		h.peers[p] = &peerBeats{confirmed: map[string]bool{}, queried: map[string]time.Time{}}
	}
	return h.peers[p]
}

// shortestTimeout returns for how long an answer counts. That is the node's own timeout, unless the profiles differ.
func (h *heartbeats) shortestTimeout() time.Duration {
	shortest := h.timeout
	for _, beats := range h.peers {
		if beats.timeout > 0 {
			shortest = min(shortest, beats.timeout)
		}
	}
	return shortest
}

// heartbeatPlan is what one group must do.
type heartbeatPlan struct {
	ask     []process
	timeout time.Duration // of those heartbeats
	expiry  time.Time     // of the quorum; in the past without one
	wake    time.Time     // when to plan again
}

// plan records the heartbeats that it returns as sent. At least one peer must be needed. plan prefers the peers with the latest answers, and then their order.
func (h *heartbeats) plan(now time.Time, group string, peers []process, needed int) heartbeatPlan {
	answered := func(p process) (sent time.Time) {
		if beats := h.of(p); beats.confirmed[group] {
			sent = beats.answered
		}
		return sent
	}
	peers = slices.Clone(peers)
	slices.SortStableFunc(peers, func(a, b process) int { return answered(b).Compare(answered(a)) })
	timeout := h.shortestTimeout()
	age := timeout
	if len(peers) >= needed {
		age = min(age, now.Sub(answered(peers[needed-1])))
	}

	step := timeout / stepsPerTimeout
	plan := heartbeatPlan{timeout: timeout, expiry: now.Add(timeout - age), wake: now.Add(step - age%step)}
	switch {
	case age >= lateStep*step:
		plan.ask = h.ask(now, group, peers, dueStep*step)
	case age >= dueStep*step:
		plan.ask = h.ask(now, group, peers[:needed], step)
	}
	return plan
}

// ask returns the peers that were not asked within gap.
func (h *heartbeats) ask(now time.Time, group string, peers []process, gap time.Duration) (due []process) {
	for _, p := range peers {
		switch beats := h.of(p); {
		case beats.confirmed[group] && now.Sub(beats.asked) >= gap:
			beats.asked = now
			due = append(due, p)
		case !beats.confirmed[group] && now.Sub(beats.queried[group]) >= gap:
			beats.queried[group] = now
			due = append(due, p)
		}
	}
	return due
}

// askUnknown returns the peers that have never answered, and were not asked within a step.
func (h *heartbeats) askUnknown(now time.Time, group string, peers []process) []process {
	unknown := slices.DeleteFunc(slices.Clone(peers), func(p process) bool { return !h.of(p).answered.IsZero() })
	return h.ask(now, group, unknown, h.timeout/stepsPerTimeout)
}

// record applies the answer to a heartbeat for a group. timeout is that of the process, or 0.
func (h *heartbeats) record(p process, group string, sent time.Time, timeout time.Duration) {
	beats := h.of(p)
	beats.timeout = timeout
	beats.confirmed[group] = true
	beats.answered = later(beats.answered, sent)
	beats.asked = later(beats.asked, sent)
}

// retain forgets all processes but the live ones.
func (h *heartbeats) retain(isLive func(process) bool) {
	maps.DeleteFunc(h.peers, func(p process, _ *peerBeats) bool { return !isLive(p) })
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
