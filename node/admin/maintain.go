package admin

import (
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// These methods change the member that receives the call, until it restarts. Call them with rpc.Peer.
var (
	// Drain cordons a member, so that it owns no keys, and returns when it has handed off its state and
	// its copy of the built-in store. The member stays cordoned if the call times out, or if no spare
	// can take that copy (FailedPrecondition). The last member that serves a service is not cordoned,
	// and fails with FailedPrecondition too.
	Drain = rpc.NewMethod[struct{}, struct{}]("mesh.Drain", rpc.Strict(), rpc.Idempotent(), rpc.MethodTimeout(time.Minute), rpc.Requires(rpc.RoleAdmin))
	// Uncordon undoes Drain.
	Uncordon = rpc.NewMethod[struct{}, struct{}]("mesh.Uncordon", rpc.Strict(), rpc.Idempotent(), rpc.Requires(rpc.RoleAdmin))
	// SetWeight sets a member's relative share of the keys, from 0.1 to 100.
	SetWeight = rpc.NewMethod[float64, struct{}]("mesh.SetWeight", rpc.Idempotent(), rpc.Requires(rpc.RoleAdmin))
)

// Evict makes all members forget the dead member with the given name: they no longer list it, dial it or
// save it as a peer. It may still join again. Call any member. The error is FailedPrecondition if a
// member considers it alive, and NotFound if none knows it.
var Evict = rpc.NewMethod[string, struct{}]("mesh.Evict", rpc.Requires(rpc.RoleAdmin))
