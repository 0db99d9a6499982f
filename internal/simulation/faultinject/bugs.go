// Package faultinject names faults that simulator tests plant in the shipped code, to show that the
// simulator's invariants catch them. Code outside this module cannot name the type, and the zero
// value plants nothing.
package faultinject

// Bugs are faults that have been made, or easily could be, in a system of this kind. Each is
// planted at the one place where the real code is correct.
type Bugs struct {
	StaleTable     bool // a node keeps departed owners in its table
	ServeForeign   bool // a node serves calls for keys that it does not own
	RetryAmbiguous bool // a call that may already have been executed is sent again although it is not idempotent
	// LetInUnreachable makes members exchange states with a node although no member has reached it
	// at its advertised address.
	LetInUnreachable bool
	// FoundAlone makes a node found a cluster as soon as it finds no other node to ask. A name that
	// resolves to one of its own addresses counts as no other node. The node also ignores all signs
	// of another cluster.
	FoundAlone   bool
	NoRefutation bool // members do not believe a suspected member that says it is alive
	ForgetLeft   bool // a node does not remember which processes have left
	TrustGossip  bool // a node says that calls reach every member that gossip reaches
	OneTable     bool // the keys of every service belong to all members, whatever they serve
	HealRarely   bool // a node looks for missing members only once a minute or less, and never visits them
	HealOne      bool // a node looks for one missing member at a time, any of them, and never visits them
	PacketsOnly  bool // a node tells of joins and leaves by packets, but makes no push/pulls for them
}
