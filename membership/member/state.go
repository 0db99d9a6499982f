package member

import (
	"fmt"
	"net/netip"
)

// State is a member's role in serving calls, as published by the member itself.
type State uint8

// The states, as sent on the wire. Newer versions may send other values.
const (
	// StateServing: the member owns its share of partitions.
	StateServing State = iota
	// StateDraining: the member is finishing in-flight work before it leaves, and owns no keys. If
	// it is declared dead in this state, it can return only in the same state.
	StateDraining
	// StateJoining: the member has not found its cluster yet, and owns no keys.
	StateJoining
	// StateStandby: the member gossips and routes calls, but owns no keys and serves no calls to
	// rpc.Any, because its app reported that it is temporarily unable to serve.
	StateStandby
	// StateObserver: like StateStandby, but permanently, as the member is not meant to serve.
	StateObserver
	// StateCordoned: like StateStandby, but at the request of an operator.
	StateCordoned
)

var stateNames = [...]string{"serving", "draining", "joining", "standby", "observer", "cordoned"}

// String returns the lowercase name of the state.
func (s State) String() string {
	if int(s) < len(stateNames) {
		return stateNames[s]
	}
	return fmt.Sprintf("state(%d)", uint8(s))
}

// KnownPeer is a member saved by a previous run of this node.
type KnownPeer struct {
	Name string
	Addr netip.AddrPort // UDP and TCP
}
