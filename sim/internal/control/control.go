// Package control gives the scenario runner access to the parts of a sim.Cluster that are not
// public: misconfigured nodes and ground truth about the network.
package control

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/router"
)

// Attach applies opts to a *sim.Cluster and returns its controls. The options affect only nodes
// that start afterwards. Package sim sets Attach during initialization.
var Attach func(cluster any, opts Options) Cluster //nolint:gochecknoglobals // avoids an import cycle

// Options are hooks into every node of a cluster.
type Options struct {
	// OnView is the simhook.Hooks.Published of node i. May be nil.
	OnView func(i int, old, next *router.Table)
}

// Cluster is the non-public API of a sim.Cluster. Nodes are identified by index.
type Cluster interface {
	// Ready reports whether node i has joined, and when it last did.
	Ready(i int) (bool, time.Time)
	// Reaches reports whether a stream segment sent now would reach a running node.
	Reaches(from, to int) bool
	// Leaks describes the goroutines and memory of processes that exited at least grace ago.
	Leaks(grace time.Duration) []string
	// StartDuplicate starts a second process with the name of node i at another address, and closes
	// it again. It returns the start error, which should be membership.ErrNameTaken.
	StartDuplicate(ctx context.Context, i int) error
	// StartUnreachable starts an extra node that advertises a wrong address: that of node i or, if
	// i is negative, an unused one. The node tries to join until ctx is done and is then closed.
	// The error is the reason why it was rejected, or nil if it was admitted.
	StartUnreachable(ctx context.Context, i int) (name string, err error)
}
