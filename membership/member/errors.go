package member

import (
	"errors"
	"fmt"
	"net/netip"
)

// A node that cannot start or join, and ParseKey, wrap these errors. Compare them with errors.Is.
var (
	// ErrConfig means that the configuration is invalid.
	ErrConfig = errors.New("membership: bad configuration")
	// ErrNameTaken means that another live process in the cluster has this node's name.
	ErrNameTaken = errors.New("membership: node name is taken")
	// ErrClusterMismatch means that a peer belongs to another cluster.
	ErrClusterMismatch = errors.New("membership: peer belongs to another cluster")
	// ErrGossipKeyMismatch means that a peer has another gossip key, or that only one side has one.
	ErrGossipKeyMismatch = errors.New("membership: gossip keys differ")
	// ErrParamsMismatch means that a peer has other table parameters.
	ErrParamsMismatch = errors.New("membership: table parameters differ")
	// ErrProtocolMismatch means that a peer has another protocol version.
	ErrProtocolMismatch = errors.New("membership: protocol version is not supported")
	// ErrUnreachable means that this node and its seed, or too many other members, cannot reach
	// each other at their advertised addresses. Joining is retried.
	ErrUnreachable = errors.New("membership: the advertised address cannot be reached")
	// ErrKey means that a text is not a gossip key.
	ErrKey = errors.New("membership: bad gossip key")
)

// These errors are rarer. They are wrapped with details too.
var (
	// ErrNameNotReleased means that the cluster still lists a previous process with this node's
	// name at another address, where it does not answer, or that a younger joining process has the
	// name. It clears when that process is removed.
	ErrNameNotReleased = errors.New("membership: previous process with this name is still listed")
	// ErrBadMeta means that metadata cannot be decoded or holds a value out of range.
	ErrBadMeta = errors.New("membership: bad metadata")
	// ErrMetaTooLarge means that metadata takes more than 512 bytes, or its zone exceeds MaxZone.
	ErrMetaTooLarge = errors.New("membership: metadata too large")
	// ErrLoopback means that only one of this node and the member that it wants to join advertises
	// a loopback address.
	ErrLoopback = errors.New("membership: the advertised address is a loopback address")
	ErrSeed     = errors.New("membership: bad seed")
)

// NameTakenError is an membership.ErrNameTaken that identifies the process holding the name.
type NameTakenError struct {
	Name string         // the contested name
	Addr netip.AddrPort // where the other process answers
	Boot uint64         // of the other process; see BootTime
}

func (e *NameTakenError) Error() string {
	return fmt.Sprintf("%v: %q is a live node at %v, started %s", ErrNameTaken, e.Name, e.Addr,
		BootTime(e.Boot).UTC().Format("2006-01-02T15:04:05Z"))
}

func (e *NameTakenError) Is(target error) bool { return target == ErrNameTaken }
