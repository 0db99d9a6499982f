package admission

import "time"

const (
	// The net engages only if each of the last recentCompletions took slowShare of its timeout. A queue delays even
	// the quickest work. After an outage, or if only some work is slow, some completions were quick.
	recentCompletions = 10
	slowShare         = 0.7
	// Below quickShare of the timeout, twice the latency would still be in time.
	quickShare  = 0.4
	minNetLimit = 8
	// netWaitDivisor gives the part of its timeout for which a call waits for a slot.
	netWaitDivisor = 8
	// A latency has risen if it exceeds the previous one by this factor, which is less than the limit's smallest growth.
	risenFactor = 1.05
)

type netState uint8

const (
	watching netState = iota // there is no limit
	limiting                 // until no work has waited for one timeout
)

// safetyNet ends the collapse of a dependency that queues its requests.
//
// Invariant: it sets or lowers a limit only while most handlers time out.
type safetyNet struct {
	state      netState
	timeouts   timeouts
	slowStreak int // the latest completions that were all slow
	completed  completions

	// These apply while limiting.
	slots    int
	cutAt    time.Duration
	round    round
	previous time.Duration // the latency of the previous round; 0 before the first
}

func (n *safetyNet) limit(now pressure) int {
	if min(now.quiet, now.at-n.cutAt) >= now.timeout {
		n.state = watching
	}
	if n.state == watching {
		return unlimited
	}
	return n.slots
}

func (n *safetyNet) saturated() bool { return true }

func (n *safetyNet) observe(s sample) {
	if s.outcome != aborted {
		n.completed.add(s.ended, s.timeout)
		if n.slowStreak++; s.took < scale(s.timeout, slowShare) {
			n.slowStreak = 0
		}
	}
	n.timeouts.add(s)
	isCollapsing := n.timeouts.areMost() && n.slowStreak >= recentCompletions
	// If nothing completes, the dependency is down, and a limit would only prolong that.
	if isCollapsing && (n.state == watching || s.began >= n.cutAt) && n.completed.inHalf(s.ended, s.timeout) > 0 {
		n.state = limiting
		n.slots = max(n.completed.inHalf(s.ended, s.timeout), minNetLimit)
		n.cutAt = s.ended
		n.round = round{since: s.ended}
		n.previous = 0
	} else if n.state == limiting && s.outcome == inTime {
		n.grow(s)
	}
}

func (n *safetyNet) grow(s sample) {
	if n.round.add(s); n.round.samples < n.slots {
		return
	}
	latency := n.round.latency()
	if latency < scale(s.timeout, quickShare) || latency <= scale(n.previous, risenFactor) {
		n.slots *= 2
	} else {
		n.slots += n.slots / 8
	}
	n.previous = latency
	n.round = round{since: s.ended}
}

// completions counts events in periods of half a timeout.
type completions struct {
	since             time.Duration // the start of the current period
	current, previous int
}

func (c *completions) advance(now, period time.Duration) {
	switch elapsed := now - c.since; {
	case elapsed >= 2*period:
		*c = completions{since: now}
	case elapsed >= period:
		*c = completions{since: c.since + period, previous: c.current}
	}
}

func (c *completions) add(now, timeout time.Duration) {
	c.advance(now, timeout/2)
	c.current++
}

// inHalf estimates the events of the last half timeout.
func (c *completions) inHalf(now, timeout time.Duration) int {
	c.advance(now, timeout/2)
	overlap := 1 - 2*float64(now-c.since)/float64(timeout)
	return c.current + int(overlap*float64(c.previous))
}
