package admin

import (
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// These methods operate the store. Only nodes that have one serve them.
var (
	// StoreStatus asks all members about the store. It also works without a leader.
	StoreStatus = rpc.NewMethod[struct{}, StoreStatusReply]("mesh.StoreStatus", rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
	// StoreInit creates the store. It fails with AlreadyExists if a member knows one, and with
	// Unavailable if a member does not answer. The store is writable once it has enough voters.
	StoreInit = rpc.NewMethod[struct{}, StoreStatusReply]("mesh.StoreInit", rpc.MethodTimeout(time.Minute), rpc.Requires(rpc.RoleAdmin))
)

type (
	// StoreStatusReply is the state of the store. Replicas is 0 unless it is the built-in one.
	StoreStatusReply struct {
		ID     string `json:"id,omitempty"`     // 16 hex digits; empty before StoreInit
		Leader string `json:"leader,omitempty"` // the node's name; empty if there is none
		Term   uint64 `json:"term"`
		// Problem says why the store rejects writes, and what to do. It is empty if it accepts them.
		Problem string `json:"problem,omitempty"`
		// Warnings name what puts data at risk although the store may accept writes, such as a member with
		// the wrong store, a missing copy or a full disk.
		Warnings []string `json:"warnings,omitempty"`
		// Skew is how far the wall clock of SkewOf is ahead of the members' median, in seconds. No other
		// member or database differs more.
		Skew     float64 `json:"skew_seconds"`
		SkewOf   string  `json:"skew_of,omitempty"`
		Replicas int     `json:"replicas"` // the requested number of voters
		// Tolerates is how many more voters can fail before the store stops. It is negative if too
		// many have failed.
		Tolerates int         `json:"tolerates"`
		Nodes     []StoreNode `json:"nodes"` // the replicas, then the other nodes with a data directory
	}
	// StoreNode is a replica of the built-in store, or a node that could hold one.
	StoreNode struct {
		Node    string `json:"node"`
		Zone    string `json:"zone,omitempty"`
		Replica string `json:"replica,omitempty"` // its id, 16 hex digits; empty for a spare
		Role    string `json:"role"`              // "leader", "voter", "learner" or "spare"
		Healthy bool   `json:"healthy"`
		Problem string `json:"problem,omitempty"` // why it is not healthy, or what is in a spare's directory
		Lag     uint64 `json:"lag"`               // log entries behind the leader, or without one, the longest log
		Bytes   int64  `json:"bytes"`             // of its database and log
		Free    int64  `json:"free,omitempty"`    // bytes on its volume
	}
)
