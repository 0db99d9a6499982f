package membership

import "github.com/meshnode/meshnode/membership/member"

// Member is one process of the cluster as this member knows it.
type Member = member.Info

// Snapshot is the set of live members at one moment. It is shared and must not be modified.
type Snapshot = member.Snapshot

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
