package member

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/meshnode/meshnode/membership"
)

// These errors complement those of package membership. They are wrapped with details.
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
	return fmt.Sprintf("%v: %q is a live node at %v, started %s", membership.ErrNameTaken, e.Name, e.Addr,
		BootTime(e.Boot).UTC().Format("2006-01-02T15:04:05Z"))
}

func (e *NameTakenError) Is(target error) bool { return target == membership.ErrNameTaken }
