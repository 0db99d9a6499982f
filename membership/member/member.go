// Package member defines what members tell each other: their metadata and its encoding, their
// health, and the messages of a join. It has no state and does no I/O.
//
// Package membership has aliases of Info, Snapshot, Labels, Event, State, KnownPeer and the common errors. Apart
// from those, it serves package node. This package is unstable: any minor version may change it.
package member

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// Health is a member's state according to the failure detector.
type Health uint8

// The values match memberlist's wire format.
const (
	HealthAlive   Health = iota // answers probes
	HealthSuspect               // failed a probe and has not refuted the suspicion yet
	HealthDead                  // did not refute the suspicion in time
	HealthLeft                  // announced that it is leaving
)

var healthNames = [...]string{"alive", "suspect", "dead", "left"}

func (h Health) String() string {
	if int(h) < len(healthNames) {
		return healthNames[h]
	}
	return fmt.Sprintf("health(%d)", uint8(h))
}

func (h Health) MarshalText() ([]byte, error) { return []byte(h.String()), nil }

// Info is one process of the cluster as this node knows it.
type Info struct {
	Name   string
	Addr   netip.AddrPort // UDP and TCP
	Zone   string
	Labels Labels
	Weight float64
	State  State  // as published by the member
	Boot   uint64 // a different boot id under the same name means a different process
	// AppUnhealthy is shown to operators. It does not affect ownership.
	AppUnhealthy bool

	// Unstable: the remaining fields serve package node.

	// Health is always HealthAlive in a Snapshot, even for a suspect member.
	// gossip.Cluster.Members reports the exact value.
	Health Health
	// Incarnation counts the refutations, updates and other announcements of this process. It is 0 in a Snapshot.
	Incarnation uint32
	Protocol    uint16
	Params      TableParams
	// Services are the member's registered services, excluding the built-in ones.
	Services     Services
	Deduplicated Services // see Meta
	Attributes   string   // see Meta
	LossPercent  int      // see Meta
	Level        Level    // see Meta
	Reasons      Reasons  // see Meta
	Demoted      Services // see Meta
	HasState     bool     // see Meta
	Placement    Placement
	// Since is when this node first saw the process or, for a member that is dead or left, when it
	// learned of the departure. It is zero if unknown.
	Since time.Time
	// UDPBlocked means that UDP packets from the reporting node do not reach this member, while
	// TCP works. It is false in a Snapshot.
	UDPBlocked bool
}

// Snapshot is the set of live members at one moment. It includes this node until it has left. It is
// shared and must not be modified.
type Snapshot struct {
	// Version numbers the snapshots of one Cluster, starting at 1. It is 0 before Start.
	Version uint64
	// Self is this node's name.
	Self string
	// Members are sorted by name, without duplicates.
	Members []Info
	// Digest is a hash of the members: their names, boot ids, addresses, zones, weights, states, protocols, table parameters
	// and services.
	// Equal members have equal digests on every node, whatever the order in
	// which the node learned of them. Different members have equal digests with a probability of
	// about 2^-64.
	//
	// A table's fingerprint does not include boot ids. So a restart changes Digest but not the
	// fingerprint.
	Digest uint64
}

// Find returns the member with this name, and whether there is one.
func (s *Snapshot) Find(name string) (Info, bool) {
	i, ok := slices.BinarySearchFunc(s.Members, name, func(m Info, name string) int {
		return strings.Compare(m.Name, name)
	})
	if !ok {
		return Info{}, false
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

// ParseState is the inverse of membership.State.String. It returns false for an unknown name.
func ParseState(name string) (State, bool) {
	for s := range StateCordoned + 1 {
		if s.String() == name {
			return s, true
		}
	}
	return 0, false
}

// Diff calls visit for each difference between two member lists, both sorted by name. was is
// nil for an added member, and now is nil for a removed one.
func Diff(old, next []Info, visit func(was, now *Info)) {
	for len(old) > 0 || len(next) > 0 {
		switch {
		case len(next) == 0 || len(old) > 0 && old[0].Name < next[0].Name:
			visit(&old[0], nil)
			old = old[1:]
		case len(old) == 0 || next[0].Name < old[0].Name:
			visit(nil, &next[0])
			next = next[1:]
		default:
			if old[0] != next[0] {
				visit(&old[0], &next[0])
			}
			old = old[1:]
			next = next[1:]
		}
	}
}

// OwnsNothing reports whether s is the state of a member that has joined but owns no keys.
func OwnsNothing(s State) bool {
	return s == StateStandby || s == StateObserver || s == StateCordoned
}

// GossipStats are the counters of one member's gossip since its start.
type GossipStats struct {
	PacketsSent, PacketsReceived uint64
	BytesSent, BytesReceived     uint64
	HealthScore                  int // 0 is healthy; the probe interval is multiplied by HealthScore+1
}
