package membership

import "github.com/meshnode/meshnode/membership/member"

// Member is one process of the cluster as this member knows it. Applications read these fields:
//
//	Name   string
//	Addr   netip.AddrPort // for both UDP and TCP
//	Zone   string
//	Labels Labels
//	Weight float64   // the member's share of the keys, relative to other members
//	State  State
//	Boot   uint64    // changes when the member restarts
//	Since  time.Time // when the local member first saw this process; zero if unknown
//
// [member.Info] also lists the fields that the mesh itself uses.
type Member = member.Info

// Snapshot is the set of live members at one moment. Get one from [Cluster.Snapshot], or from a node's Members
// method. A snapshot is shared, so do not modify it.
//
// Fields:
//
//	Members []Member // sorted by name; includes the local member until it has left
//	Self    string   // the name of the local member
//	Version uint64   // numbers the snapshots of one Cluster, from 1
//	Digest  uint64   // a hash that is equal on nodes that see the same members
//
// Methods:
//
//	// Names returns the sorted names of the members, in a new slice.
//	func (s *Snapshot) Names() []string
//
//	// Find returns the member with this name, and whether it exists.
//	func (s *Snapshot) Find(name string) (Member, bool)
//
//	// EventsSince returns at most one event per member, sorted by name.
//	// If old is nil, every member is reported as Joined.
//	func (s *Snapshot) EventsSince(old *Snapshot) []Event
type Snapshot = member.Snapshot

// Labels are the immutable pairs that a member publishes about itself, such as the address of its gRPC server.
// Change them with [Cluster.SetLabels], and read them with these methods:
//
//	func (l Labels) Get(name string) string // "" if the label is absent
//	func (l Labels) Map() map[string]string // a copy
//	func (l Labels) String() string         // such as "grpc=:9095,team=search"
//
// A name consists of ASCII letters, digits and ".-_/". A value is printable UTF-8. Each pair takes two bytes more than its
// text. The labels share about 400 bytes with the zone's name and the node's services, which take five bytes each.
type Labels = member.Labels

// Event is one difference between two snapshots; see [Snapshot]. Fields:
//
//	Type   EventType
//	Member Member // the member as it was last seen
type Event = member.Event

// EventType is a string that says what has happened to a member: [Joined], [Removed], [Restarted] or [Updated].
type EventType = member.EventType

// The types of events.
const (
	// Joined: the member is new, or has returned.
	Joined = member.Joined
	// Removed: the member has left, or was declared dead.
	Removed = member.Removed
	// Restarted: a new process took the name before the old one was declared dead. In-memory state is lost.
	Restarted = member.Restarted
	// Updated: the member has changed its labels, state or weight.
	Updated = member.Updated
)

// KnownPeer is a member saved by a previous run of this member. Fields:
//
//	Name string
//	Addr netip.AddrPort // for both UDP and TCP
type KnownPeer = member.KnownPeer

// State is a member's role in serving calls, as published by the member itself: [StateServing] or one of the
// constants declared with it. The String method returns the state's name in lowercase.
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
