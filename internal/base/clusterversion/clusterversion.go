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
	// Oldest is that of data from release 0.3.
	Oldest = 1

	// ReplicaComparison lets the replicas of the built-in store compare their contents.
	ReplicaComparison = 2

	// AuthorizedPages excludes release 0.4, whose pages can show values that were not authorized.
	AuthorizedPages = 3

	// ConsistentAuthorization excludes release 0.5, whose Authorize can combine reads from different moments. Its new
	// fields are sent before it is active too, because 0.5 ignores or refuses them.
	ConsistentAuthorization = 4

	Newest = ConsistentAuthorization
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
