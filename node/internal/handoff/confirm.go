package handoff

// confirmation establishes that no other member holds some partitions, the candidates. It asks all
// members twice. One round is not enough, because a copy can move from a member that has yet to
// answer to one that has answered.
//
// Invariant: the view's members have not changed since it began, and every answer had their digest.
// So after the second round there was an instant, between the rounds, at which no member held a
// candidate. Nor can another member confirm one meanwhile, because its owner blocks it.
type confirmation struct {
	round   uint64
	second  bool
	clocks  map[Process]uint64 // of the answers in the first round
	pending map[Process]bool   // members that have not answered in this round
}

// missing reports whether this node owns a partition, and needs a confirmation to open it.
func (m *machine) missing(p uint32) bool {
	s := &m.partitions[p]
	return !s.verified && !s.inDoubt && (s.phase == absent || s.phase == closing || s.phase == closed) && m.owns(p)
}

// confirm starts a confirmation of the missing partitions, or repeats the unanswered queries.
func (m *machine) confirm() {
	if m.confirming != nil && len(m.candidates()) > 0 {
		m.sendQueries()
		return
	}
	for p := range m.partitions {
		m.partitions[p].candidate = m.missing(uint32(p))
	}
	m.confirming = &confirmation{clocks: map[Process]uint64{}}
	m.beginRound()
}

func (m *machine) candidates() (all []uint32) {
	for p := range m.partitions {
		if m.partitions[p].candidate {
			all = append(all, uint32(p))
		}
	}
	return all
}

func (m *machine) beginRound() {
	c := m.confirming
	if len(m.candidates()) == 0 {
		m.confirming = nil
		return
	}
	m.lastID++
	c.round = m.lastID
	c.pending = map[Process]bool{}
	for _, member := range m.view.members {
		if member.Name != m.self.Name {
			c.pending[member] = true
		}
	}
	if m.sendQueries(); len(c.pending) == 0 {
		m.endRound()
	}
}

func (m *machine) sendQueries() {
	c, candidates := m.confirming, m.candidates()
	for _, member := range m.view.members {
		if c.pending[member] {
			m.emit(sendQuery{member, query{c.round, candidates, c.clocks[member]}})
		}
	}
}

func (m *machine) onQuery(from Process, q query) {
	a := answer{round: q.round, digest: m.view.digest, clock: m.clock}
	for _, p := range q.partitions {
		if s := &m.partitions[p]; s.phase != absent || m.owns(p) || q.since != 0 && s.acquired > q.since {
			a.blocked = append(a.blocked, p)
		}
	}
	m.emit(sendAnswer{from, a})
}

func (m *machine) onAnswer(from Process, a answer) {
	c := m.confirming
	// With another digest, the member may have sent a copy to a member that this node does not ask.
	if c == nil || a.round != c.round || !c.pending[from] || a.digest != m.view.digest {
		return
	}
	for _, p := range a.blocked {
		m.partitions[p].candidate = false
	}
	if m.blockers == nil {
		m.blockers = map[string]int{}
	}
	m.blockers[from.Name] = len(a.blocked)
	c.clocks[from] = a.clock
	if delete(c.pending, from); len(c.pending) == 0 {
		m.endRound()
	}
}

func (m *machine) endRound() {
	if !m.confirming.second {
		m.confirming.second = true
		m.beginRound()
		return
	}
	m.confirming = nil
	for _, p := range m.candidates() {
		if s := &m.partitions[p]; s.phase == absent {
			s.phase = creating
			m.emit(importCopy{transfer{partition: p}, false})
		} else {
			s.verified = true
		}
		m.advance(p)
	}
}
