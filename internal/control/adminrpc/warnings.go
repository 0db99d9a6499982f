package adminrpc

import "github.com/meshnode/meshnode/rpc"

// CheckMTU tests the paths from a node to up to eight members. It takes about 3 s if one of them drops large packets.
var CheckMTU = rpc.NewMethod[struct{}, CheckMTUReply]("mesh.CheckMTU", rpc.Idempotent(), rpc.Requires(rpc.RoleAdmin))

// CheckMTUReply names the members whose path passes only small packets.
type CheckMTUReply struct {
	Dropping []string `json:"dropping,omitempty"`
	// Lossy are the members on whose paths the node has measured its admin.MemberInfo.LossPercent, if that is above 0.
	Lossy []string `json:"lossy,omitempty"`
}

// MeshWarning is a fault that one node has observed, and that does not change its readiness.
type MeshWarning struct {
	Type    MeshWarningType `json:"type"`
	Node    string          `json:"node"`           // the observer
	Peer    string          `json:"peer,omitempty"` // the other end of the link, or the member that a handoff waits for
	Service string          `json:"service,omitempty"`
	Text    string          `json:"text"` // a whole statement, for people
}

// MeshWarningType is the kind of a MeshWarning.
type MeshWarningType string

// The kinds.
const (
	CutLink            MeshWarningType = "cut-link"      // calls from Node to Peer cross a relay
	UnreachableInbound MeshWarningType = "uncallable"    // no member can connect to Node
	StuckHandoff       MeshWarningType = "stuck-handoff" // a handoff of Service has made no progress for 10 s
	FailingCalls       MeshWarningType = "failing-calls" // calls from Node to Service keep reaching no handler
	IdleShard          MeshWarningType = "idle-shard"    // keys of the shard group Service do not run
)
