package handoff

// The properties that a run can violate.
const (
	deletedEarly = "state is deleted before another node has acknowledged it"
	openedEmpty  = "a partition opens empty while a live member holds it"
	duplicated   = "there are two copies although nobody was declared dead"
	neverSettles = "a run without further faults does not end"
	settlesWrong = "a run without further faults ends with no open copy, or with two"
	replayed     = "a message of a finished transfer or round has an effect"
	linkFull     = "the model has no room for a second abandoned transfer on a link"
)

// bug changes a machine or its input before a step.
type bug func(m *machine, in *input)

type stepKey struct {
	frozen
	input
}

type stepResult struct {
	frozen
	actions            []action
	acquired, newRound bool
}

func (c *checker) report(problem string) {
	if c.problem == "" {
		c.problem = problem
	}
}

// step runs the real machine, or returns what it did before with the same state and input.
func (c *checker) step(f *frozen, in input) *stepResult {
	if r := c.steps[stepKey{*f, in}]; r != nil {
		return r
	}
	m, changed := f.thaw(), in
	if c.bug != nil {
		c.bug(m, &changed)
	}
	r := &stepResult{actions: m.step(changed.event())}
	r.frozen, r.acquired, r.newRound = freeze(m), m.clock != currentClock, m.confirming != nil && m.confirming.round != roundID
	for i, p := range modelProcesses {
		if m.decisions[p][0].id < uint64(max(f.decided[i], finishedID)) {
			c.report(replayed)
		}
	}
	c.steps[stepKey{*f, in}] = r
	if !c.replayed[*f] {
		c.replayed[*f] = true
		c.checkReplays(f)
	}
	return r
}

// checkReplays checks that the messages of finished transfers and rounds, and second answers, leave
// a machine unchanged. It runs for every state of a machine, so the network need not keep them.
func (c *checker) checkReplays(f *frozen) {
	for from := range uint8(modelNodes) {
		answered := uint8(roundID)
		if f.pending&(1<<from) != 0 {
			answered--
		}
		for _, in := range []input{
			{kind: kindCopy, id: finishedID},
			{kind: kindCopy, id: finishedID - 1},
			{kind: kindQuery, id: roundID - 1},
			{kind: kindAnswer, id: answered, clock: pastClock, view: f.view},
			{kind: kindAnswer, id: answered, clock: pastClock, view: f.view, flag: true},
		} {
			if in.from, in.to = from, f.self; from != f.self && c.step(f, in).frozen != *f {
				c.report(replayed)
			}
		}
	}
}

// apply gives a node an input, and does what its driver would do.
func (c *checker) apply(w *world, in input) {
	n := &w.nodes[in.to]
	r := c.step(&n.frozen, in)
	switch {
	case in.kind == kindCopy && n.incoming.id == 0 && r.incoming.id != 0:
		n.arriving = in.copy
	case in.kind == kindImported && n.phase == creating:
		if n.busy = 0; !in.flag {
			n.copy = 0
		}
	case in.kind == kindImported:
		if in.flag {
			n.copy |= n.arriving
		}
		n.arriving, n.busy = 0, 0
	case in.kind == kindOutcome || in.kind == kindDrained || in.kind == kindDropped:
		n.busy = 0
	}
	if r.outgoing != n.outgoing {
		w.links[n.outgoing.peer][in.to].outcome = unknown
	}
	if r.newRound {
		w.endRound(in.to, 0)
	} else if r.pending != n.pending {
		w.endRound(in.to, r.pending)
	}
	if n.frozen = r.frozen; r.acquired {
		w.advanceClock(in.to)
	}
	for _, a := range r.actions {
		c.perform(w, in, a)
	}
	if v := &w.nodes[c.victim]; w.declared {
		v.copy, v.arriving = v.copy&^findable, v.arriving&^findable
	}
	if !w.lost && (w.nodes[0].copy|w.nodes[1].copy|w.nodes[2].copy)&original == 0 {
		c.report(deletedEarly)
	}
}

func (c *checker) perform(w *world, cause input, a action) {
	self := cause.to
	n := &w.nodes[self]
	switch a := a.(type) {
	case openGate:
		if n.busy = 0; n.copy == 0 {
			c.report(openedEmpty)
		}
	case closeGate:
		n.busy = kindDrained
	case dropCopy:
		if n.busy, n.copy = kindDropped, 0; cause.outcome != accepted {
			c.report(deletedEarly)
		}
	case importCopy:
		if n.busy = kindImported; a.merge && !w.declared {
			c.report(duplicated)
		}
		if a.id == 0 {
			c.create(w, self)
		}
	case sendCopy:
		n.busy = kindOutcome
		if c.reaches(w, self, indexOf(a.peer)) {
			c.sendCopy(w, self, a.transfer)
		}
	case sendOutcome:
		if to := indexOf(a.peer); w.nodes[to].outgoing == (peerID{self, uint8(a.id)}) && c.reaches(w, self, to) {
			w.links[self][to].outcome = a.outcome
		}
	case sendQuery:
		if to := indexOf(a.to); !w.nodes[to].down && n.pending&(1<<to) != 0 && c.reaches(w, self, to) {
			w.links[self][to].query, w.links[self][to].since = true, uint8(a.since)
		}
	case sendAnswer:
		c.sendAnswer(w, input{
			kind: kindAnswer, from: self, to: indexOf(a.to), id: uint8(a.round), clock: uint8(a.clock),
			view: modelView{members: uint8(a.digest)}, flag: len(a.blocked) > 0,
		})
	}
}

// reaches reports whether a message that is sent now can arrive. It may then arrive at any time, even after its relay has
// crashed. A sender uses only a relay that it knows as a member, and a relay serves only such targets.
func (c *checker) reaches(w *world, from, to uint8) bool {
	if c.path == direct || from == relayNode || to == relayNode {
		return true
	}
	knows := func(node, member uint8) bool { return w.nodes[node].view.members&(1<<member) != 0 }
	return c.path == relayed && knows(from, relayNode) && knows(relayNode, to)
}

// create opens the partition empty, which is wrong if a node has a copy that it could have found.
func (c *checker) create(w *world, self uint8) {
	counts := exists
	switch {
	case w.declared && self == c.victim: // the others may have created one without asking it
		counts = original
	case w.nodes[self].view.members != everybody:
		counts = findable
	}
	for _, other := range w.nodes {
		if (other.copy|other.arriving)&counts != 0 {
			c.report(openedEmpty)
		}
	}
	w.nodes[self].copy = exists | findable
}

func (c *checker) sendCopy(w *world, self uint8, t transfer) {
	copies := &w.links[self][indexOf(t.peer)].copies
	if latest := copies[0]; latest.id != uint8(t.id) && latest.id > w.nodes[indexOf(t.peer)].decided[self] {
		if copies[1].id != 0 && c.bug == nil {
			c.report(linkFull)
		}
		copies[1] = latest
	}
	copies[0] = copyMessage{uint8(t.id), w.nodes[self].copy}
}

// sendAnswer delays only an answer that completes a confirmation. Any other changes nothing but the
// confirmation, and enables only queries, which can be delayed instead. So it arrives at once.
func (c *checker) sendAnswer(w *world, in input) {
	if !c.reaches(w, in.from, in.to) {
		return
	}
	asker := &w.nodes[in.to]
	if r := c.step(&asker.frozen, in); r.phase == asker.phase && r.verified == asker.verified {
		c.apply(w, in)
	} else {
		w.links[in.from][in.to].answer = in.view.members
	}
}

// declare records that the victim has crashed, or that a node takes it for dead.
func (c *checker) declare(w *world) {
	w.declared = true
	for i := range w.nodes {
		out := &w.links[c.victim][i]
		out.copies[0].copy &^= findable
		out.copies[1].copy &^= findable
		if c.fault == crash {
			w.links[i][c.victim] = link{}
		}
	}
	if v := &w.nodes[c.victim]; c.fault == crash {
		w.lost = w.lost || v.copy&original != 0
		*v = modelNode{down: true}
		w.endRound(c.victim, 0)
	}
}
