package adminrpc

import (
	"time"

	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/internal/traffic/rebalance"
	"github.com/meshnode/meshnode/rpc"
)

// PreviewWindow is how long Preview measures the load.
const PreviewWindow = 6 * time.Second

var (
	// Placement returns the plans and rollouts that a node follows.
	Placement = rpc.NewMethod[struct{}, PlacementReply]("mesh.Placement", rpc.Strict(), rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
	// App returns what a node's app serves.
	App = rpc.NewMethod[struct{}, AppReply]("mesh.App", rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
	// Preview measures the load and returns, by service, what a round would decide. It changes nothing, and works
	// without a planner. Call the planner if there is one: only it knows what has moved recently.
	Preview = rpc.NewMethod[struct{}, map[string]rebalance.Decision]("mesh.PreviewRebalance", rpc.Strict(), rpc.MethodTimeout(5*PreviewWindow), rpc.Requires(rpc.RoleRead))
	// Rebalance takes "pause", "resume", or "reset", which empties all plans. Call any member.
	Rebalance = rpc.NewMethod[string, struct{}]("mesh.Rebalance", rpc.Idempotent(), rpc.Requires(rpc.RoleAdmin))
)

// AppReply is the reply of App.
type AppReply struct {
	Version string `json:"version,omitempty"`
	// Schemas has all services of the app. The value is 0 unless the service is a kind that declares its schema.
	Schemas map[string]uint32 `json:"schemas"`
}

// PlacementReply has the plans and rollouts that are not empty, by service.
type PlacementReply struct {
	Planner  string                       `json:"planner,omitempty"` // empty: no serving member has balancing on
	Paused   bool                         `json:"paused"`
	Plans    map[string]placement.Plan    `json:"plans"`
	Rollouts map[string]placement.Rollout `json:"rollouts"`
}
