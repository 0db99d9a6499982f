package admin

import "github.com/meshnode/meshnode/rpc"

// SetRollout gives a percentage of a service's keys to the members of one app version, and the other keys to
// the other members. If either group is empty, the other serves all keys. Call any member; it returns after
// it has told the members that it can reach, and the rest follow. The error is NotFound if no member serves
// the service, InvalidArgument if a value is out of range, and FailedPrecondition if a version that no member has
// would replace a rollout that is under way.
var SetRollout = rpc.NewMethod[Rollout, struct{}]("mesh.SetRollout", rpc.Idempotent(), rpc.Requires(rpc.RoleAdmin))

// Rollout is the request of SetRollout.
type Rollout struct {
	Service string `json:"service"`
	Version string `json:"version"` // see node.Config.AppVersion; empty clears the rollout
	Percent int    `json:"percent"` // 0 to 100; raising it moves no key back
}
