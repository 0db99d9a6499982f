package membership

import "github.com/meshnode/meshnode/membership/member"

// Member is one process of the cluster as this member knows it. Read these fields:
//
//	Name   string
//	Addr   netip.AddrPort
//	Zone   string
//	Labels Labels
//	State  State
//	Boot   uint64 // changes when the member restarts
type Member = member.Info

// Snapshot is the set of live members at one moment. It is shared and must not be modified.
//
//	s.Members           // sorted by name
//	s.Names()
//	s.Find(name)
//	s.EventsSince(old)  // old may be nil
type Snapshot = member.Snapshot

// Labels are the immutable pairs that a member publishes about itself, such as the address of its gRPC server. Read them
// with Get(name), which returns "" for an absent one, or Map().
//
// A name consists of ASCII letters, digits and ".-_/". A value is printable UTF-8. Each pair takes two bytes more than its
// text. All pairs have room for about 400 bytes, less the zone, and five for each service of a node.
type Labels = member.Labels

// Event is one difference between two snapshots. It has a Type, and the Member as it was last seen.
type Event = member.Event

// EventType says what has happened to a member.
type EventType = member.EventType

// The types of events.
const (
	// Joined: the member is new, or has returned.
	Joined = member.Joined
	// Removed: the member has left, or was declared dead.
	Removed = member.Removed
	// Restarted: a new process took the name before the old one was missed. The member has lost its memory.
	Restarted = member.Restarted
	// Updated: the member has changed its labels, state or weight.
	Updated = member.Updated
)

// KnownPeer is a member saved by a previous run of this member.
type KnownPeer = member.KnownPeer

// State is a member's role in serving calls, as published by the member itself.
type State = member.State

// The states, as sent on the wire. Newer versions may send other values.
const (
	// StateServing: the member owns its share of partitions.
	StateServing = member.StateServing
	// StateDraining: the member is finishing in-flight work before it leaves, and owns no keys. If
	// it is declared dead in this state, it can return only in the same state.
	StateDraining = member.StateDraining
	// StateJoining: the member has not found its cluster yet, and owns no keys.
	StateJoining = member.StateJoining
	// StateStandby: the member gossips and routes calls, but owns no keys and serves no calls to
	// rpc.Any, because its app reported that it is temporarily unable to serve.
	StateStandby = member.StateStandby
	// StateObserver: like StateStandby, but permanently, as the member is not meant to serve.
	StateObserver = member.StateObserver
	// StateCordoned: like StateStandby, but at the request of an operator.
	StateCordoned = member.StateCordoned
)
