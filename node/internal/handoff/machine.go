package handoff

import "slices"

// phase is the state of a node's copy of one partition. Only phase open admits non-nested calls.
type phase uint8

const (
	absent    phase = iota // no copy is here
	creating               // an empty copy is being created
	importing              // a received copy is being imported
	open
	closing // in-flight calls finish
	closed  // the copy is idle
	merging // another copy is being imported into it
	sending
	dropping // the receiver has acknowledged the copy
)

// partition is the state of one partition at one node.
type partition struct {
	phase phase
	// verified is set when a copy has arrived, or the members have confirmed that there is no
	// other. It is cleared when the copy is dropped, or this process may have been declared dead.
	verified bool
	// inDoubt says that the receiver may have the copy from an earlier attempt at the outgoing
	// transfer.
	inDoubt bool
	backoff bool // no attempt begins before the timer fires or the view changes
	// candidate says that the partition has been missing throughout the current confirmation, and
	// that no member has blocked it.
	candidate bool
	acquired  uint64 // the machine's clock when a copy last arrived or was created
}

// decision is a receiver's final answer to a transfer.
type decision struct {
	id      uint64
	outcome outcome
}

// maxDeparted is how many senders outside the view keep their recorded decisions. Such a sender may
// be alive, and resend.
const maxDeparted = 64

// machine is the protocol at one node, for one service.
type machine struct {
	self       Process
	view       view
	partitions []partition

	// outgoing has a transfer for each partition that is sending or inDoubt.
	outgoing map[uint32]transfer
	// incoming has the transfers that are admitted and not yet imported. No partition is in both.
	incoming map[uint32]transfer
	// decisions has the latest finished transfer of each sender and partition. A sender begins a
	// transfer only after its previous one of that partition, so lower ids are obsolete.
	decisions map[Process]map[uint32]decision
	departed  []Process // senders that have left the view, the latest last

	confirming *confirmation  // nil: none is under way
	blockers   map[string]int // how many partitions each member blocked in the latest confirmation

	lastID   uint64 // of transfers and rounds
	clock    uint64 // see answer.clock
	timerSet bool
	actions  []action // of the current step
}

func newMachine(self Process, partitions uint32) *machine {
	return &machine{
		self: self, view: newView(nil, func(uint32) string { return "" }), partitions: make([]partition, partitions), clock: 1,
		outgoing: map[uint32]transfer{}, incoming: map[uint32]transfer{}, decisions: map[Process]map[uint32]decision{},
	}
}

// step applies an event, and returns what the driver must do, in order. Partitions in events must
// be in range.
func (m *machine) step(e event) []action {
	m.actions = nil
	switch e := e.(type) {
	case viewChanged:
		m.onView(e.view)
	case resumed:
		for p := range m.partitions {
			m.partitions[p].verified = false
		}
		m.confirming = nil
		m.retryAll()
		m.confirm()
	case timerFired:
		m.timerSet = false
		m.retryAll()
		m.confirm()
	case drained:
		m.enter(e.partition, closed)
	case imported:
		m.onImported(e.partition, e.ok)
	case dropped:
		m.enter(e.partition, absent)
	case sent:
		m.onSent(e.partition, e.outcome)
	case copyReceived:
		m.onCopy(e.transfer)
	case queryReceived:
		m.onQuery(e.from, e.query)
	case answerReceived:
		m.onAnswer(e.from, e.answer)
	}
	return m.actions
}

func (m *machine) emit(a action) { m.actions = append(m.actions, a) }

func (m *machine) setTimer() {
	if !m.timerSet {
		m.timerSet = true
		m.emit(setTimer{})
	}
}

func (m *machine) owns(p uint32) bool { return m.view.owner(p) == m.self.Name }

func (m *machine) onView(next view) {
	old := m.view
	lostMember := false
	if m.view = next; next.digest != old.digest {
		m.confirming = nil
		m.blockers = nil
		m.departed = slices.DeleteFunc(m.departed, next.has)
		for _, member := range old.members {
			if !next.has(member) {
				lostMember = true
				m.noteDeparted(member)
			}
		}
	}
	m.retryAll()
	// Confirm at once if a member was lost or this node is alone. Otherwise the missing partitions
	// are probably in transit, so the timer starts the confirmation.
	if lostMember || len(next.members) == 1 {
		m.confirm()
	}
}

func (m *machine) noteDeparted(member Process) {
	if m.decisions[member] == nil {
		return
	}
	if m.departed = append(m.departed, member); len(m.departed) > maxDeparted {
		delete(m.decisions, m.departed[0])
		m.departed = m.departed[1:]
	}
}

func (m *machine) retryAll() {
	for p := range m.partitions {
		s := &m.partitions[p]
		if s.backoff = false; s.phase != absent || s.candidate || m.owns(uint32(p)) {
			m.advance(uint32(p))
		}
	}
}

func (m *machine) enter(p uint32, next phase) {
	m.partitions[p].phase = next
	m.advance(p)
}

// advance starts the next operation on a partition, if one is due. It follows every change.
func (m *machine) advance(p uint32) {
	s := &m.partitions[p]
	if s.inDoubt && s.phase == closed && !m.view.has(m.outgoing[p].peer) {
		m.endTransfer(p) // the receiver is declared dead
	}
	in, arriving := m.incoming[p]
	serve := m.owns(p) && s.verified && !s.inDoubt && !arriving
	switch {
	case arriving && s.phase == absent:
		s.phase = importing
		m.emit(importCopy{in, false})
	case arriving && s.phase == closed:
		s.phase = merging
		m.emit(importCopy{in, true})
	case serve && (s.phase == closed || s.phase == closing):
		s.phase = open
		m.emit(openGate{p})
	case !serve && s.phase == open:
		s.phase = closing
		m.emit(closeGate{p})
	case s.phase == closed && !s.backoff:
		m.push(p)
	}
	if m.missing(p) {
		m.setTimer()
	} else {
		s.candidate = false
	}
}

// push sends a closed partition again to the receiver that may have it, or else to its owner.
func (m *machine) push(p uint32) {
	s := &m.partitions[p]
	if !s.inDoubt {
		owner, ok := m.view.find(m.view.owner(p))
		if !ok || owner.Name == m.self.Name {
			return
		}
		m.lastID++
		m.outgoing[p] = transfer{owner, p, m.lastID}
	}
	s.phase = sending
	m.emit(sendCopy{m.outgoing[p]})
}

func (m *machine) endTransfer(p uint32) {
	m.partitions[p].inDoubt = false
	delete(m.outgoing, p)
}

func (m *machine) onSent(p uint32, o outcome) {
	s := &m.partitions[p]
	to := m.outgoing[p].peer
	s.inDoubt = o == unknown || (o == unsent && s.inDoubt)
	if !s.inDoubt {
		m.endTransfer(p)
	}
	if o == accepted {
		s.phase = dropping
		s.verified = false
		m.emit(dropCopy{p})
		return
	}
	// The next attempt waits if it would go to the same receiver.
	s.backoff = m.view.has(to) && (s.inDoubt || m.view.owner(p) == to.Name)
	if s.backoff {
		m.setTimer()
	}
	m.enter(p, closed)
}

func (m *machine) onCopy(t transfer) {
	p := t.partition
	_, arriving := m.incoming[p]
	_, leaving := m.outgoing[p]
	switch last := m.decisions[t.peer][p]; {
	case arriving && m.incoming[p] == t: // a resend; onImported answers it
	case t.id == last.id:
		m.emit(sendOutcome{t, last.outcome})
	case t.id < last.id || !m.owns(p) || arriving || leaving:
		m.decide(t, refused)
	default:
		m.incoming[p] = t
		m.advance(p)
	}
}

func (m *machine) decide(t transfer, o outcome) {
	if m.decisions[t.peer] == nil {
		m.decisions[t.peer] = map[uint32]decision{}
		if !m.view.has(t.peer) {
			m.noteDeparted(t.peer)
		}
	}
	if t.id > m.decisions[t.peer][t.partition].id {
		m.decisions[t.peer][t.partition] = decision{t.id, o}
	}
	m.emit(sendOutcome{t, o})
}

func (m *machine) onImported(p uint32, ok bool) {
	s := &m.partitions[p]
	next := closed
	result := accepted
	if ok {
		m.clock++
		s.verified = true
		s.acquired = m.clock
	} else if s.phase == merging {
		result = refused
	} else {
		next = absent
		result = refused
	}
	if s.phase != creating {
		m.decide(m.incoming[p], result)
		delete(m.incoming, p)
	}
	m.enter(p, next)
}
