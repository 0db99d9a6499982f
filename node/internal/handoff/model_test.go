package handoff

import (
	"fmt"
	"hash/maphash"
	"math/bits"
	"unsafe"
)

// The model has three nodes and one partition. Its states are comparable values, so that a search
// can remember them. Every step runs the real machine.
const (
	modelNodes = 3
	everybody  = 1<<modelNodes - 1
)

// Ids and clocks grow without limit, but the machine only compares them. So the model renumbers
// them, which makes it finite.
const (
	finishedID = 2  // stands for a sender's latest finished transfer; those in progress follow
	roundID    = 15 // of every current round, and the last id that a machine has chosen

	pastClock, currentClock = 1, 2
)

var modelProcesses = [modelNodes]Process{{"a", 1}, {"b", 1}, {"c", 1}}

func indexOf(p Process) uint8 { return p.Name[0] - 'a' }

// modelView is a view: a set of members, and the owner of the partition.
type modelView struct{ members, owner uint8 }

func (v modelView) real() view {
	var members []Process
	for i, p := range modelProcesses {
		if v.members&(1<<i) != 0 {
			members = append(members, p)
		}
	}
	real := newView(members, func(uint32) string { return modelProcesses[v.owner].Name })
	real.digest = uint64(v.members)
	return real
}

// peerID is a transfer, or a decision about one. An id of 0 stands for none.
type peerID struct{ peer, id uint8 }

// frozen is a machine as a value.
type frozen struct {
	self                                  uint8
	view                                  modelView
	phase                                 phase
	verified, inDoubt, backoff, candidate bool
	outgoing, incoming                    peerID
	decided                               [modelNodes]uint8 // 0: finishedID
	outcomes                              [modelNodes]outcome
	pending                               uint8 // a set of members; empty: no confirmation
	second, timerSet                      bool
	clocks                                [modelNodes]uint8
}

func (f *frozen) thaw() *machine {
	m := newMachine(modelProcesses[f.self], 1)
	m.view, m.clock, m.lastID, m.timerSet = f.view.real(), currentClock, roundID, f.timerSet
	m.partitions[0] = partition{f.phase, f.verified, f.inDoubt, f.backoff, f.candidate, currentClock}
	if t := f.outgoing; t.id != 0 {
		m.outgoing[0] = transfer{modelProcesses[t.peer], 0, uint64(t.id)}
	}
	if t := f.incoming; t.id != 0 {
		m.incoming[0] = transfer{modelProcesses[t.peer], 0, uint64(t.id)}
	}
	if f.pending != 0 {
		m.confirming = &confirmation{roundID, f.second, map[Process]uint64{}, map[Process]bool{}}
	}
	for i, p := range modelProcesses {
		m.decisions[p] = map[uint32]decision{0: {finishedID, accepted}}
		if f.decided[i] != 0 {
			m.decisions[p][0] = decision{uint64(f.decided[i]), f.outcomes[i]}
		}
		if f.clocks[i] != 0 {
			m.confirming.clocks[p] = uint64(f.clocks[i])
		}
		if f.pending&(1<<i) != 0 {
			m.confirming.pending[p] = true
		}
	}
	return m
}

func freeze(m *machine) frozen {
	s := m.partitions[0]
	f := frozen{
		self: indexOf(m.self), view: modelView{uint8(m.view.digest), indexOf(Process{Name: m.view.owner(0)})},
		phase: s.phase, verified: s.verified, inDoubt: s.inDoubt, backoff: s.backoff, candidate: s.candidate,
		timerSet: m.timerSet && (s.backoff || m.missing(0)), // otherwise it fires without effect
	}
	if t, ok := m.outgoing[0]; ok {
		f.outgoing = peerID{indexOf(t.peer), uint8(t.id)}
	}
	if t, ok := m.incoming[0]; ok {
		f.incoming = peerID{indexOf(t.peer), uint8(t.id)}
	}
	for i, p := range modelProcesses {
		if d := m.decisions[p][0]; d.id > finishedID {
			f.decided[i], f.outcomes[i] = uint8(d.id), d.outcome
		}
		// A confirmation without candidates opens nothing, and the next timer replaces it.
		if c := m.confirming; c != nil && s.candidate {
			if f.second = c.second; c.pending[p] {
				f.pending |= 1 << i
			}
			if !c.second || c.pending[p] { // otherwise no query carries it any more
				f.clocks[i] = uint8(c.clocks[p])
			}
		}
	}
	return f
}

// replica is what the checker knows of a copy. The machine does not see it.
type replica uint8

const (
	exists   replica = 1 << iota
	original         // it contains the state that existed at the start
	// findable is cleared once a node that was declared dead has had the copy. A node that still
	// takes it for dead cannot know where the copy is.
	findable
)

// kind is the kind of a message or of another input.
type kind uint8

const (
	kindCopy kind = iota + 1
	kindOutcome
	kindQuery
	kindAnswer
	kindView
	kindTimer
	kindDrained
	kindImported
	kindDropped
	kindResumed
	kindCrash
)

// input is a message, or a local event of the node to.
type input struct {
	kind     kind
	from, to uint8
	id       uint8 // of the transfer or round
	clock    uint8 // since, in a query
	outcome  outcome
	view     modelView // an answer has only its members
	flag     bool      // an answer blocks the partition; an import succeeds
	copy     replica
}

func (in input) event() event {
	from := modelProcesses[in.from]
	switch in.kind {
	case kindCopy:
		return copyReceived{transfer{from, 0, uint64(in.id)}}
	case kindOutcome:
		return sent{0, in.outcome}
	case kindQuery:
		return queryReceived{from, query{uint64(in.id), []uint32{0}, uint64(in.clock)}}
	case kindAnswer:
		a := answer{uint64(in.id), uint64(in.view.members), uint64(in.clock), nil}
		if in.flag {
			a.blocked = []uint32{0}
		}
		return answerReceived{from, a}
	case kindView:
		return viewChanged{in.view.real()}
	case kindDrained:
		return drained{0}
	case kindImported:
		return imported{0, in.flag}
	case kindDropped:
		return dropped{0}
	case kindResumed:
		return resumed{}
	}
	return timerFired{}
}

func (in input) String() string {
	name := modelProcesses[in.to].Name
	switch in.kind {
	case kindCrash:
		return name + ": crashes"
	case kindView:
		return fmt.Sprintf("%s: members %03b, owner %s", name, in.view.members, modelProcesses[in.view.owner].Name)
	}
	return fmt.Sprintf("%s: %T%+[2]v", name, in.event())
}

// modelNode is a machine with its driver.
type modelNode struct {
	frozen
	down           bool
	busy           kind    // the event that completes the operation under way; 0: none
	copy, arriving replica // what it holds, and what it is about to import
}

// copyMessage is a copy in flight. An id of 0 stands for none.
type copyMessage struct {
	id   uint8
	copy replica
}

// link has the messages in flight from one node to another. Equal messages are kept once, because
// each can be delivered any number of times.
//
// Invariant after world.normalize: it has only those that can still have an effect.
type link struct {
	copies  [2]copyMessage // the latest transfer, and one that the sender has abandoned
	outcome outcome        // of the receiving node's outgoing transfer; unknown: none
	query   bool           // of the sending node's current round
	since   uint8
	answer  uint8 // the members in one that completes the receiving node's confirmation; 0: none
}

// world is a state of the model.
type world struct {
	nodes    [modelNodes]modelNode
	links    [modelNodes][modelNodes]link // by sender and receiver
	declared bool                         // the victim has crashed, or was declared dead
	lost     bool                         // the original has crashed with it, or never existed
}

// hash returns a hash of a world. All its fields are single bytes, so it has no padding.
func (w *world) hash(seed maphash.Seed) uint64 {
	return maphash.Bytes(seed, unsafe.Slice((*byte)(unsafe.Pointer(w)), unsafe.Sizeof(*w)))
}

// messages appends those in flight.
func (w *world) messages(all []input) []input {
	for from := range uint8(modelNodes) {
		for to := range uint8(modelNodes) {
			l := &w.links[from][to]
			for _, m := range l.copies {
				if m.id != 0 {
					all = append(all, input{kind: kindCopy, from: from, to: to, id: m.id, copy: m.copy})
				}
			}
			if l.outcome != unknown {
				all = append(all, input{kind: kindOutcome, from: from, to: to, outcome: l.outcome})
			}
			if l.query {
				all = append(all, input{kind: kindQuery, from: from, to: to, id: roundID, clock: l.since})
			}
			if l.answer != 0 {
				all = append(all, input{kind: kindAnswer, from: from, to: to, id: roundID, clock: currentClock, view: modelView{members: l.answer}})
			}
		}
	}
	return all
}

func (w *world) remove(m input) {
	switch l := &w.links[m.from][m.to]; {
	case m.kind == kindOutcome:
		l.outcome = unknown
	case m.kind == kindQuery:
		l.query, l.since = false, 0
	case m.kind == kindAnswer:
		l.answer = 0
	case m.id == l.copies[0].id:
		l.copies[0] = copyMessage{}
	default:
		l.copies[1] = copyMessage{}
	}
}

// advanceClock renumbers the earlier readings of a node's clock, which are only ever compared with
// its latest value.
func (w *world) advanceClock(node uint8) {
	for i := range w.nodes {
		w.nodes[i].clocks[node] = min(w.nodes[i].clocks[node], pastClock)
		w.links[i][node].since = min(w.links[i][node].since, pastClock)
	}
}

// endRound removes the queries and answers of a node's round, except those of some members. They
// have no effect any more: see checker.checkReplays.
func (w *world) endRound(node, except uint8) {
	for i := range w.nodes {
		if except&(1<<i) == 0 {
			w.links[node][i].query, w.links[node][i].since, w.links[i][node].answer = false, 0, 0
		}
	}
}

// normalize makes equivalent worlds equal.
func (w *world) normalize() {
	for from := range uint8(modelNodes) {
		for to := range uint8(modelNodes) {
			if from != to {
				w.normalizeTransfers(from, to)
			}
		}
	}
}

// normalizeTransfers removes the messages and decisions of finished transfers from one node to
// another, and replaces the remaining ids by their ranks. No machine compares ids of two links.
func (w *world) normalizeTransfers(from, to uint8) {
	sender, receiver, copies := &w.nodes[from], &w.nodes[to], &w.links[from][to].copies
	var none uint8
	outgoing, incoming, decided := &none, &none, &receiver.decided[from]
	if sender.outgoing.peer == to {
		outgoing = &sender.outgoing.id
	}
	if receiver.incoming.peer == from {
		incoming = &receiver.incoming.id
	}
	if *outgoing == 0 {
		w.links[to][from].outcome = unknown // the driver has closed the stream
	}
	if *outgoing|*incoming|*decided|copies[0].id|copies[1].id == 0 {
		return
	}
	for i, m := range copies {
		if receiver.down || m.id <= *decided && m.id != *outgoing { // see checker.checkReplays
			copies[i] = copyMessage{}
		}
	}
	used := (uint32(1)<<*outgoing | 1<<*incoming | 1<<copies[0].id | 1<<copies[1].id) &^ 1
	if used&(2<<*decided-1) == 0 { // every transfer that can still arrive is newer
		*decided, receiver.outcomes[from] = 0, unknown
	}
	used = (used | 1<<*decided) &^ 1
	for _, id := range [...]*uint8{outgoing, incoming, decided, &copies[0].id, &copies[1].id} {
		if *id != 0 {
			*id = finishedID + uint8(bits.OnesCount32(used&(2<<*id-1)))
		}
	}
}
