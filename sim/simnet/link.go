package simnet

import (
	"slices"
	"time"
)

// Link describes one direction between two hosts. The zero value is a perfect link.
type Link struct {
	Latency   Dist    // one way
	Loss      float64 // of packets, 0 to 1; on streams each loss costs a retransmission, and 1 is a cut
	Duplicate float64 // of packets, 0 to 1
	Reorder   float64 // of packets, 0 to 1; they are delayed by up to Jitter
	Jitter    time.Duration
	Bandwidth int64 // bytes per second; 0 means unlimited
	Cut       bool  // blocks all traffic
	NoPackets bool  // blocks UDP
	NoStreams bool  // blocks TCP
	NoDials   bool  // blocks new connections, as a stateful firewall does
	// RefuseDials refuses new connections, as a dead sidecar or a firewall with REJECT does.
	RefuseDials bool
	// CloseDials accepts new connections and closes them at once, as a proxy without its upstream does.
	CloseDials bool
	// ResetStreams answers data on an open connection with a reset, as a firewall with REJECT does. The other end is not told.
	ResetStreams bool
}

// Rule changes the links that it matches. Later rules override earlier ones.
type Rule struct {
	Match func(from, to *Host) bool
	Apply func(*Link)
}

type RuleID int

type activeRule struct {
	id RuleID
	Rule
}

// linkKey identifies one direction between two hosts.
type linkKey struct{ from, to *Host }

// link is the state of one direction between two hosts.
//
// Invariant: rules caches the result of applying Net.rules at version. seq and conns only grow. All
// fields are guarded by Net.mu.
type link struct {
	hash      uint64 // of the seed and both host names
	seq       uint64 // packets sent
	conns     uint64 // streams opened
	version   int
	rules     Link
	busyUntil time.Time // when the link finishes transmitting all queued bytes
}

// AddRule adds a rule that overrides the existing ones. It applies to packets sent and segments
// written from now on. Data already in flight still arrives.
func (n *Net) AddRule(r Rule) RuleID {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.ruleID++
	n.rules = append(n.rules, activeRule{n.ruleID, r})
	n.version++
	n.retryLocked()
	return n.ruleID
}

// RemoveRule removes a rule. It does nothing if the rule is already gone.
func (n *Net) RemoveRule(id RuleID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.rules = slices.DeleteFunc(n.rules, func(r activeRule) bool { return r.id == id })
	n.version++
	n.retryLocked()
}

// Reaches reports whether the link between the hosts carries streams and a process runs on to.
func (n *Net) Reaches(from, to *Host) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.openLocked(from, to) && to.stack != nil
}

// LinkOf returns the current properties of the link from one host to another.
func (n *Net) LinkOf(from, to *Host) Link {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.linkLocked(from, to).rules
}

// linkLocked returns the state of a direction, with the current rules applied.
func (n *Net) linkLocked(from, to *Host) *link {
	key := linkKey{from, to}
	l := n.links[key]
	if l == nil {
		l = &link{hash: mix(mix(n.cfg.Seed^from.hash) ^ to.hash<<1), version: -1}
		n.links[key] = l
	}
	if l.version != n.version {
		l.version = n.version
		l.rules = n.resolveLocked(from, to)
	}
	return l
}

func (n *Net) resolveLocked(from, to *Host) Link {
	l := n.cfg.Link
	if from == to {
		l = Link{}
	}
	for _, r := range n.rules {
		if r.Match(from, to) {
			r.Apply(&l)
		}
	}
	return l
}

// openLocked reports whether the link from one host to another carries streams.
func (n *Net) openLocked(from, to *Host) bool {
	rules := &n.linkLocked(from, to).rules
	return !rules.Cut && !rules.NoStreams && !rules.ResetStreams && rules.Loss < 1
}

// occupyLocked reserves bandwidth for size bytes. It returns their queueing plus transmission
// delay.
func (l *link) occupyLocked(now time.Time, size int) time.Duration {
	if l.rules.Bandwidth <= 0 {
		return 0
	}
	if l.busyUntil.Before(now) {
		l.busyUntil = now
	}
	l.busyUntil = l.busyUntil.Add(time.Duration(float64(size) / float64(l.rules.Bandwidth) * float64(time.Second)))
	return l.busyUntil.Sub(now)
}

// HalfOpen makes the existing streams between two hosts drop all data without notifying either end,
// as when a firewall loses its connection state. New streams are not affected.
func (n *Net) HalfOpen(a, b *Host) {
	for _, c := range n.between(a, b) {
		c.out.blackhole()
		c.in.blackhole()
	}
}

// Reset resets the existing streams between two hosts, at both ends.
func (n *Net) Reset(a, b *Host) {
	for _, c := range n.between(a, b) {
		c.out.reset()
		c.in.reset()
	}
}

// Close ends the existing streams between two hosts in order, at both ends, as a proxy between them does when it exits.
func (n *Net) Close(a, b *Host) {
	for _, c := range n.between(a, b) {
		c.out.endInTransit()
		c.in.endInTransit()
	}
}

// between returns a's ends of the streams between two hosts.
func (n *Net) between(a, b *Host) []*conn {
	n.mu.Lock()
	defer n.mu.Unlock()
	if a.stack == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(a.stack.conns), func(c *conn) bool { return c.out.to.host != b })
}
