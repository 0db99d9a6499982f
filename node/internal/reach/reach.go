// Package reach decides whether a peer process is reachable. It is pure: package routing sends the probes, reads the
// clock, and asks the transport for its connections. The transcripts in testdata test its decisions.
//
//	           a dial succeeds               a dial, ping or probe fails            another node fails too
//	Unknown ─────────────────► Direct ───────────────────────────────► Suspect ───────────────────────► Down
//	                                                                    │   │
//	                                          a relay reaches the peer  │   │  the dial is refused, or
//	                                                       Relayed ◄────┘   └─► Exited   another process answers
//
// An answer leads back to Direct or Relayed from any state. Down expires unless it is confirmed again. No state alone
// removes a member or changes a table. Only gossip does, or an exit that package exit has proved.
package reach

import "time"

// State is what one node knows about the way to a peer process.
type State uint8

// The states.
const (
	Unknown State = iota // there is no connection, and none has failed
	Direct
	Relayed // calls cross a relay, because the direct link has failed
	Suspect // this node does not reach the peer, which may be its own fault
	Down    // neither this node nor another one reaches the peer, so calls go straight to fallback owners
	Exited  // like Suspect, but the process seems to be gone. A refused dial leads here; Machine.HasExited needs more proof
)

func (s State) String() string {
	return [...]string{"Unknown", "Direct", "Relayed", "Suspect", "Down", "Exited"}[s]
}

// IsReachable reports whether calls get through.
func (s State) IsReachable() bool { return s == Direct || s == Relayed }

// Outcome is how a probe has ended.
type Outcome uint8

// The outcomes.
const (
	NotProbed Outcome = iota
	Answered
	AnsweredByRelay
	Silent   // a timeout, or any error that says nothing about the process
	SendOnly // The peer can send but not receive. Its frames prove nothing until a probe succeeds.
	Dropped  // connections open, and break at once, as with a proxy in front of a dead process
	Refused  // its host or a firewall rejects the dial, or a node with another name answers
)

// Probe is the result of one probe. All times in this package count from one arbitrary origin.
type Probe struct {
	Outcome      Outcome
	Boot         uint64 // of the process that has answered; 0 if it is unknown
	Began, Ended time.Duration
}

// HasAnswer reports whether any process has answered under the peer's name.
func (p Probe) HasAnswer() bool { return p.Outcome == Answered || p.Outcome == AnsweredByRelay }

// IsReplaced reports whether another process than the one with that boot id has answered. That proves its exit.
func (p Probe) IsReplaced(boot uint64) bool { return p.Boot != 0 && p.Boot != boot }

// SuggestsExit reports whether the process seems to be gone. A refusal alone proves nothing, because a firewall or a dead
// sidecar also refuses connections to a live process.
func (p Probe) SuggestsExit(boot uint64) bool { return p.Outcome == Refused || p.IsReplaced(boot) }

// Pings is the result of one round of gossip pings, which follows a refused dial. They travel by UDP.
type Pings struct {
	Answered bool
	Ended    time.Duration // 0: there was no round
}

// Paths is what the transport knows about all connections to the peer at one moment.
type Paths struct {
	Now       time.Duration
	Direct    bool          // a direct connection accepts calls
	Relayed   bool          // calls use a relayed connection
	Failed    bool          // a dial has failed, or a ping on a connection is unanswered
	Silence   time.Duration // since the latest frame on an open, direct connection
	RoundTrip time.Duration
}

const (
	// answerTTL and failureTTL are how long a probe's result stays fresh.
	answerTTL  = 20 * time.Millisecond
	failureTTL = 250 * time.Millisecond
	// downTTL is how long a peer stays Down. Each call that a fallback owner serves confirms it again.
	downTTL = time.Second
	// failoverRoundTrips is roughly what a failover costs: the timeouts of a call, a ping and a dial. Failures are remembered for
	// that much longer, or the calls to a distant peer would spend most of their time on finding out again.
	failoverRoundTrips = 8
)

// Machine holds the evidence about one peer process. It is a value, and each event returns its successor.
//
// Invariant: only Confirmed makes a peer Down, and only a probe makes it Exited. One connection that works outweighs
// any number that have failed.
type Machine struct {
	boot      uint64
	latest    Probe
	pings     Pings         // the latest round since the peer last answered a probe
	closedAt  time.Duration // when it last closed a connection in order, without a goaway; 0: never
	downUntil time.Duration // 0: not confirmed since the peer was last reached
}

// New returns the machine for the process with that boot id.
func New(boot uint64) Machine { return Machine{boot: boot} }

// Probed applies the result of a probe.
func (m Machine) Probed(p Probe) Machine {
	m.latest = p
	if p.HasAnswer() && !p.SuggestsExit(m.boot) {
		m.downUntil = 0
		m.pings = Pings{}
	}
	return m
}

// Pinged applies the result of a round of pings.
func (m Machine) Pinged(p Pings) Machine {
	m.pings = p
	return m
}

// Closed records that the process has closed a direct connection in order (FIN), without a goaway. A firewall resets or drops, but
// does not close.
func (m Machine) Closed(now time.Duration) Machine {
	m.closedAt = now
	return m
}

// HasClosedSince reports whether Closed was called at or after a time, which must be positive.
func (m Machine) HasClosedSince(t time.Duration) bool { return m.closedAt >= t }

// AnswersPings reports whether the latest round of pings has had an answer.
func (m Machine) AnswersPings() bool { return m.pings.Answered }

// NeedsPings reports whether the latest dial was refused, and no round of pings is fresh.
func (m Machine) NeedsPings(now time.Duration) bool {
	return m.latest.Outcome == Refused && (m.pings.Ended == 0 || now-m.pings.Ended >= failureTTL)
}

// HasExited reports whether another process has answered, or the latest dial was refused and recent pings went unanswered too.
// Their silence outlasts their freshness, so that no call has to wait for the next round.
func (m Machine) HasExited(now time.Duration) bool {
	return m.latest.IsReplaced(m.boot) || m.ReliesOn(m.pings, now)
}

// ReliesOn reports whether a round of pings is the latest, and HasExited holds because of its silence.
func (m Machine) ReliesOn(round Pings, now time.Duration) bool {
	isSilent := round.Ended != 0 && !round.Answered && now-round.Ended < downTTL
	return round == m.pings && m.latest.Outcome == Refused && isSilent
}

// Confirmed records that both this node and another one have failed to reach the peer.
func (m Machine) Confirmed(at Paths) Machine {
	m.downUntil = at.Now + downTTL + failoverRoundTrips*at.RoundTrip
	return m
}

// Refuted records that another node reaches the peer.
func (m Machine) Refuted() Machine {
	m.downUntil = 0
	return m
}

// DownUntil returns the time after which State is not Down, or 0. It spares the call path the cost of Paths.
func (m *Machine) DownUntil() time.Duration { return m.downUntil }

// Latest returns the latest probe.
func (m Machine) Latest() Probe { return m.latest }

// State returns the state without a new probe. That is enough to choose a route, but not to take over a key.
func (m Machine) State(at Paths) State {
	switch verdict := m.ProbedState(at.Now); {
	case at.Relayed:
		return Relayed
	case verdict == Down: // even with an open connection, which may not have been used since the failure
		return Down
	case at.Direct:
		return Direct
	case verdict == Exited:
		return Exited
	case at.Failed, verdict == Suspect:
		return Suspect
	}
	return Unknown
}

// ProbedState returns the state according to the latest probe and confirmation, whatever connections are open.
func (m Machine) ProbedState(now time.Duration) State {
	switch {
	case now < m.downUntil:
		return Down
	case m.latest.Outcome == NotProbed:
		return Unknown
	case m.latest.SuggestsExit(m.boot):
		return Exited
	case m.latest.Outcome == Answered:
		return Direct
	case m.latest.Outcome == AnsweredByRelay:
		return Relayed
	}
	return Suspect
}

// IsFresh reports whether the latest probe may stand in for a new one: it is recent, and nothing has contradicted it.
func (m Machine) IsFresh(at Paths) bool {
	age := at.Now - m.latest.Ended
	switch {
	case m.latest.Outcome == NotProbed:
		return false
	case m.latest.HasAnswer() && !m.latest.SuggestsExit(m.boot):
		isConnected := at.Direct || at.Relayed
		wasRejected := m.latest.Boot == 0 // by a peer that is overloaded or stopping
		return age < answerTTL && m.downUntil == 0 && (isConnected || wasRejected)
	}
	hasRevived := at.Relayed || at.Silence < age && m.latest.Outcome != SendOnly
	return age < failureTTL+failoverRoundTrips*at.RoundTrip && !hasRevived
}
