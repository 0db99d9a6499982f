package adminrpc

import "github.com/meshnode/meshnode/rpc"

// Shutdown is Leave with a check and a result. The caller sends one request. Unless Force is set, the stream fails with
// FailedPrecondition if the node holds handoff state that no other member can take. Otherwise the node sends ShutdownBegun, and
// one more event just before it closes its connections. Closing the stream does not end the leave.
//
// Open it from a client: the node's drain waits for any stream that comes through a gateway or from the node itself.
var Shutdown = rpc.NewStream[ShutdownRequest, ShutdownEvent]("mesh.Shutdown", rpc.Requires(rpc.RoleAdmin))

type (
	// ShutdownRequest starts a leave.
	ShutdownRequest struct {
		Force bool `json:"force,omitempty"`
	}
	// ShutdownEvent is a step of a leave.
	ShutdownEvent struct {
		Type      ShutdownEventType `json:"type"`
		Error     string            `json:"error,omitempty"`     // of ShutdownFailed
		Discarded []string          `json:"discarded,omitempty"` // of ShutdownDrained: the services whose state no member could take
	}
	// ShutdownEventType is the type of a ShutdownEvent.
	ShutdownEventType string
)

// The types of ShutdownEvent.
const (
	ShutdownBegun   ShutdownEventType = "begun"
	ShutdownDrained ShutdownEventType = "drained" // the handoff, the drain functions and the in-flight calls are complete
	ShutdownFailed  ShutdownEventType = "failed"
)
