package admin

import "github.com/meshnode/meshnode/rpc"

// SetRollout gives a percentage of an app's keys to the members of one app version, and the other keys to
// the other members. If either group is empty, the other serves all keys. Call any member; it returns after
// it has told the members that it can reach, and the rest follow. The errors are:
//
//   - NotFound if no member serves the service, and InvalidArgument if a value is out of range.
//   - FailedPrecondition if the request needs Migrate, or if only a silent member could tell. 0 percent never needs it.
//   - FailedPrecondition if a version that no member has would replace a rollout that is under way.
var SetRollout = rpc.NewMethod[Rollout, struct{}]("mesh.SetRollout", rpc.Strict(), rpc.Idempotent(), rpc.Requires(rpc.RoleAdmin))

// Rollout is the request of SetRollout.
type Rollout struct {
	// Service limits the request to one service. If it is empty, the request covers the services of the members that have
	// the version, and those that already roll it out. While no member has the version, it covers all services that
	// have no other rollout under way.
	Service string `json:"service"`
	Version string `json:"version"` // see node.Config.AppVersion; empty clears the rollout, or all without a Service
	Percent int    `json:"percent"` // 0 to 100; raising it moves no key back
	// Migrate lets the version convert entities to a newer schema. That cannot be undone, and transactions spread it
	// beyond the percentage. You need it to give keys to such a version, or to clear a rollout that holds it back while
	// older members run. At 0 percent, no entity is converted.
	Migrate bool `json:"migrate,omitempty"`
}
