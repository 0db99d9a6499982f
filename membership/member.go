package membership

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// Member is one process of the cluster as this node knows it.
type Member struct {
	Name   string
	Addr   netip.AddrPort // UDP and TCP
	Zone   string
	Weight float64
	State  State  // as published by the member
	Boot   uint64 // a different boot id under the same name means a different process
	// AppUnhealthy is shown to operators. It does not affect ownership.
	AppUnhealthy bool
}

// Snapshot is the set of live members at one moment. It includes this node until it has left. It is
// shared and must not be modified.
type Snapshot struct {
	Version uint64   // numbers the snapshots of one node, from 1; 0 before it starts
	Self    string   // this node's name
	Members []Member // sorted by name
	// Digest is equal on nodes that know the same processes, with the same addresses, zones, weights,
	// states and services.
	Digest uint64
}

// Find returns the member with this name, and whether there is one.
func (s *Snapshot) Find(name string) (Member, bool) {
	i, ok := slices.BinarySearchFunc(s.Members, name, func(m Member, name string) int {
		return strings.Compare(m.Name, name)
	})
	if !ok {
		return Member{}, false
	}
	return s.Members[i], true
}

// Names returns the names of the members, sorted, in a new slice.
func (s *Snapshot) Names() []string {
	names := make([]string, len(s.Members))
	for i, m := range s.Members {
		names[i] = m.Name
	}
	return names
}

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
