// Package plumbing declares the parts of a node that other packages of this module use, and that
// are not public API.
package plumbing

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/internal/chunks"
	"github.com/meshnode/meshnode/internal/connlimit"
	"github.com/meshnode/meshnode/internal/entityrpc"
	"github.com/meshnode/meshnode/internal/metrics"
	"github.com/meshnode/meshnode/internal/policy"
	"github.com/meshnode/meshnode/internal/simulation/simhook"
	"github.com/meshnode/meshnode/internal/traffic/hotkeys"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// Node is the result of node.Node.Internal. That of a client has only Routing and Metrics.
type Node struct {
	Routing
	Storage Storage
	Metrics *metrics.Registry
	Hooks   *simhook.Hooks // nil outside the simulator
	MaxBody int            // the limit on a request or reply, in bytes
	Zone    string         // node.Config.Zone
	Timeout time.Duration  // of a call for which neither the caller nor the method sets one
	// Lifetime is done when the node closes: at the end of Stop, or at once on Close.
	Lifetime context.Context
	// OnStop adds a function like node.Node.OnDrain does. Its error makes Stop fail.
	OnStop func(func(context.Context) error)
	// OnCordon adds a function that admin.Drain runs after the handoff. Its error makes the drain fail.
	OnCordon func(func(context.Context) error)
	// Epochs returns the ownership epochs of a service, given by its rpcspec.ServiceID. Call it before
	// the node starts.
	Epochs func(service uint64) Epochs
	// HandleService serves the methods of a service that have no handler of their own. create
	// returns the handler for a new untyped spec.
	HandleService func(service string, create func(*rpc.Spec) *rpc.Handler) error
	Kinds         *entityrpc.Catalog
	Chunks        *chunks.Sinks
	Streamed      *chunks.Running
	Policy        *policy.Enforcer
	Budget        *connlimit.Budget
	HotKeys       *hotkeys.Set // its times are those of Routing.Now
}

// Routing is a node's knowledge of the cluster.
type Routing interface {
	// TableOf returns a service's table, or an empty one. service is an rpcspec.ServiceID.
	TableOf(service uint64) *router.Table
	// AwaitRoutable waits while a keyed call to the service would wait for the node to become ready.
	// It fails with Unavailable after timeout.
	AwaitRoutable(ctx context.Context, service uint64, timeout time.Duration) error
	// History returns the latest table changes, oldest first.
	History() []admin.TableChange
	// HasExited reports whether a process has exited or is no longer a member. It may probe it.
	HasExited(ctx context.Context, name string, boot uint64) bool
	// DampedUntil returns when the node's flap damping hold-down expires, or the zero time.
	DampedUntil() time.Time
	// Now returns the time since the node was created.
	Now() time.Duration
}
