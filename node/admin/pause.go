package admin

import (
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// AllKinds stands for every kind and service in a PauseRequest.
const AllKinds = "*"

// Members without a store answer these methods with Unimplemented.
var (
	// Pause holds the messages, timers, expiry and new workflow steps of a kind. It replaces the options of an earlier
	// pause. It returns once all reachable members obey it; handlers and steps that are running then still finish.
	Pause = rpc.NewMethod[PauseRequest, PauseList]("mesh.Pause", rpc.Strict(), rpc.Idempotent(), rpc.Requires(rpc.RoleAdmin), rpc.MethodTimeout(20*time.Second))
	// Resume ends the pause of a kind, if it has one. It reads only PauseRequest.Kind.
	Resume = rpc.NewMethod[PauseRequest, PauseList]("mesh.Resume", rpc.Strict(), rpc.Idempotent(), rpc.Requires(rpc.RoleAdmin), rpc.MethodTimeout(20*time.Second))
	// Pauses makes a member read the pauses from the store, and returns them.
	Pauses = rpc.NewMethod[struct{}, PauseList]("mesh.Pauses", rpc.Strict(), rpc.Idempotent(), rpc.Requires(rpc.RoleRead), rpc.Unlimited())
)

// PauseRequest is the request of Pause and Resume.
type PauseRequest struct {
	Kind  string        `json:"kind"`             // or a service, or AllKinds
	For   time.Duration `json:"for_ns,omitempty"` // 0: until Resume
	Calls bool          `json:"calls,omitempty"`  // also refuse the kind's methods, as not executed
}

// PauseList has the pauses that are in effect, sorted by kind.
type PauseList struct {
	Pauses []PausedKind `json:"pauses"`
	// Unreachable names the members that have not confirmed a change. They obey it when they next read the store.
	Unreachable []string `json:"unreachable,omitempty"`
}

// PausedKind describes one pause.
type PausedKind struct {
	Kind   string     `json:"kind"`
	Since  time.Time  `json:"since"`
	Until  *time.Time `json:"until,omitempty"` // nil: until Resume
	Calls  bool       `json:"calls"`
	By     string     `json:"by,omitempty"`
	Except []string   `json:"except,omitempty"` // for AllKinds, the kinds that have been resumed
}
