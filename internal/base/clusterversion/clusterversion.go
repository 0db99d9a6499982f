// Package clusterversion lists the cluster versions that this release supports.
//
// A cluster with a store has one active version, which the store keeps, and only an operator raises. A node sends and stores
// only what that version allows. CONTRIBUTING.md says how to add one.
package clusterversion

import (
	"errors"
	"fmt"
)

// The versions, by what they allow.
const (
	// Oldest is that of data from release 0.3 and before.
	Oldest = 1

	// ReplicaComparison lets the replicas of the built-in store compare their contents.
	ReplicaComparison = 2

	// AuthorizedPages excludes release 0.4, whose pages can show values that were not authorized.
	AuthorizedPages = 3

	// ConsistentAuthorization excludes release 0.5, whose Authorize can combine reads from different moments.
	ConsistentAuthorization = 4

	// RestrictedReads excludes release 0.6, whose role read bypasses the access policy, and whose handlers can find another
	// call's bytes in a request that they have kept. Its new reply fields are sent before it is active too, because 0.6 ignores them.
	// It lets a workflow's journal record how an input or a signal has arrived.
	RestrictedReads = 5

	Newest = RestrictedReads

	// OldestMember is the version that a member must support to run beside this release. It concerns only members:
	// a store or a backup may have any version from Oldest on.
	OldestMember = ConsistentAuthorization
)

// ErrTooOld means that this release does not support the active version. A node exits with it.
var ErrTooOld = errors.New("this release of meshnode is too old")

// Check fails with ErrTooOld if active is above supported.
func Check(active, supported int) error {
	if active <= supported {
		return nil
	}
	return fmt.Errorf("%w: the cluster version is %d, and it supports up to %d; install a newer release", ErrTooOld, active, supported)
}

// IsTooOld reports whether a member's release cannot run beside this one. supported is 0 if it is unknown.
func IsTooOld(supported int) bool { return supported != 0 && supported < OldestMember }

// AttributeOffset is the position of the active version in the attributes that a member with a store announces.
const AttributeOffset = 9

// Announced returns the active version in a member's attributes, or 0 if the member has no store.
func Announced(attributes string) int {
	if len(attributes) <= AttributeOffset {
		return 0
	}
	return int(attributes[AttributeOffset])
}
