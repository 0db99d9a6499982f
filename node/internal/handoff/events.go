package handoff

import (
	"encoding/binary"
	"hash/fnv"
	"slices"
	"strings"
)

// Process identifies one run of a node.
type Process struct {
	Name string `json:"name"`
	Boot uint64 `json:"boot"`
}

// view is an immutable snapshot of the members and partition owners that the machine acts on.
type view struct {
	members []Process           // that may hold state and are not declared dead, sorted by name
	digest  uint64              // of members
	owner   func(uint32) string // of a partition; empty: none
}

func newView(members []Process, owner func(uint32) string) view {
	var b []byte
	for _, m := range members {
		b = binary.BigEndian.AppendUint64(append(append(b, m.Name...), 0), m.Boot)
	}
	h := fnv.New64a()
	_, _ = h.Write(b)
	return view{members, h.Sum64(), owner}
}

func (v *view) find(name string) (Process, bool) {
	i, ok := slices.BinarySearchFunc(v.members, name, func(p Process, name string) int { return strings.Compare(p.Name, name) })
	if !ok {
		return Process{}, false
	}
	return v.members[i], true
}

func (v *view) has(p Process) bool {
	found, ok := v.find(p.Name)
	return ok && found == p
}

// transfer identifies the transfer of one partition to or from a peer. The sender chooses id, which
// grows with each of its transfers.
type transfer struct {
	peer      Process
	partition uint32
	id        uint64
}

// outcome is the result of one attempt at a transfer.
type outcome uint8

const (
	unknown  outcome = iota // the receiver may have the copy, or may still get it
	unsent                  // nothing was sent in this attempt
	accepted                // the receiver has imported the copy
	refused                 // the receiver never imports this transfer
)

// query asks a member which of some partitions it cannot rule out holding.
type query struct {
	round      uint64
	partitions []uint32
	// since is the clock of the member's answer in the first round, and 0 during the first round.
	since uint64
}

// answer is the reply to a query.
type answer struct {
	round  uint64
	digest uint64 // of the member's view
	clock  uint64 // grows whenever the member acquires a copy; at least 1
	// blocked are the partitions that the member holds or owns, or has acquired after since.
	blocked []uint32
}

// An event is an input of the machine: one of the following types.
type event any

type (
	viewChanged struct{ view view }
	// resumed says that this process was paused for so long that it may have been declared dead.
	resumed    struct{}
	timerFired struct{}

	// The driver completes each closeGate, importCopy, dropCopy and sendCopy with one of these. A
	// closeGate that is followed by an openGate is not completed.
	drained  struct{ partition uint32 }
	imported struct {
		partition uint32
		ok        bool
	}
	dropped struct{ partition uint32 }
	sent    struct {
		partition uint32
		outcome   outcome
	}

	// Messages from peers. They may be lost, duplicated and reordered.
	copyReceived  struct{ transfer }
	queryReceived struct {
		from Process
		query
	}
	answerReceived struct {
		from Process
		answer
	}
)

// An action is an output of the machine: one of the following types.
type action any

type (
	openGate  struct{ partition uint32 }
	closeGate struct{ partition uint32 }
	// importCopy imports a received copy. Without a peer, it creates an empty one.
	importCopy struct {
		transfer
		merge bool
	}
	dropCopy struct{ partition uint32 }
	sendCopy struct{ transfer }
	// sendOutcome answers a copyReceived, with accepted or refused.
	sendOutcome struct {
		transfer
		outcome outcome
	}
	sendQuery struct {
		to Process
		query
	}
	sendAnswer struct {
		to Process
		answer
	}
	// setTimer asks for one timerFired. Its delay affects speed only.
	setTimer struct{}
)
