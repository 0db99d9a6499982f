package adminrpc

import (
	"time"

	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

// These are the methods that every node serves.
var (
	// Ping asks a node for its state. The goroutine that reads the connection answers it, so a live
	// process answers even when it is busy.
	Ping = rpc.NewMethod[PingRequest, PingReply]("mesh.Ping", rpc.Idempotent(), rpc.Inline(), rpc.Requires(rpc.RoleRead))
	// Echo returns the request's Data and the name of the node that answered. A request that is not an
	// EchoRequest is returned whole, as Data.
	Echo = rpc.NewMethod[EchoRequest, EchoReply]("mesh.Echo", rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
	// Owner returns the owners of keys by a node's table.
	Owner = rpc.NewMethod[OwnerRequest, OwnerReply]("mesh.Owner", rpc.Strict(), rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
	// Methods lists the methods that a node serves.
	Methods = rpc.NewMethod[MethodsRequest, MethodsReply]("mesh.Methods", rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
	// Leave makes a node leave gracefully. It answers before the node leaves.
	Leave = rpc.NewMethod[LeaveRequest, LeaveReply]("mesh.Leave", rpc.Strict(), rpc.Idempotent(), rpc.Requires(rpc.RoleAdmin))
	// Stats returns a node's counters.
	Stats = rpc.NewMethod[StatsRequest, StatsReply]("mesh.Stats", rpc.Strict(), rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
)

type (
	// PingRequest is empty.
	PingRequest struct{}
	// PingReply is the state of a node.
	PingReply struct {
		Node        string `json:"node"`
		Boot        string `json:"boot"` // boot id of its process, 16 hex digits
		Cluster     string `json:"cluster"`
		Ready       bool   `json:"ready"`
		Why         string `json:"why,omitempty"` // the reason, if the node is not ready
		Members     int    `json:"members"`       // live members
		Owners      int    `json:"owners"`        // members in its table
		Fingerprint string `json:"fingerprint"`   // of the cluster-wide table, 16 hex digits
		// MembersDigest is the digest of the node's snapshot of live members, 16 hex digits. Nodes
		// that are ready and have the same digest and the same fingerprint route to the same
		// processes. The fingerprint alone does not distinguish a restarted member from its former
		// process.
		MembersDigest string `json:"members_digest"`
		// App is nil if the node has no app. Ready does not depend on it; see Node.Healthy.
		App *admin.AppStatus `json:"app,omitempty"`
		// Problem is why its storage or its connections make the node fail Node.Healthy.
		Problem  string `json:"problem,omitempty"`
		Isolated bool   `json:"isolated,omitempty"` // Problem is that it has lost its cluster, and not one of the layer above
		Time     int64  `json:"time"`               // on its wall clock, in Unix microseconds
		// OverMemory means that its in-memory entities exceed their share of its memory limit. Ready does not depend on it.
		OverMemory bool `json:"over_memory,omitempty"`
		// PeakOwners is the highest number of owners that the node knows its cluster to have had.
		PeakOwners int `json:"peak_owners,omitempty"`
		// Secrets has the id of each secret that the node accepts, beginning with the one that it presents. No id reveals its secret.
		Secrets []string `json:"secrets,omitempty"`
		admin.Versions
	}
	// EchoRequest carries any value.
	EchoRequest struct {
		Data any `json:"data"`
	}
	// EchoReply holds the echoed value and the name of the node that answered.
	EchoReply struct {
		Node string `json:"node"`
		Data any    `json:"data"`
		// Failover reports whether the node answered in place of the key's owner. See rpc.Info.
		Failover bool `json:"failover,omitempty"`
	}
	// OwnerRequest asks for the owners of at most 10,000 keys.
	OwnerRequest struct {
		Keys    []string `json:"keys"`
		N       int      `json:"n"`                 // owners to return for each key; 0: 3
		Service string   `json:"service,omitempty"` // empty: the cluster-wide table
	}
	// OwnerReply lists the owners in the order of the keys.
	OwnerReply struct {
		Owners []KeyOwner `json:"owners"`
	}
	// KeyOwner lists the owners of one key.
	KeyOwner struct {
		Key         string   `json:"key"`
		Partition   uint32   `json:"partition"`
		Owners      []string `json:"owners"` // primary first
		Fingerprint string   `json:"fingerprint"`
	}
	// MethodsRequest asks for all methods, or for the declaration of one.
	MethodsRequest struct {
		Describe string `json:"describe,omitempty"` // the name of that method
	}
	// MethodsReply lists methods by name, sorted. "cart.*" stands for all methods of a service.
	MethodsReply struct {
		Node    string   `json:"node"`
		Methods []string `json:"methods"`
		// These describe one method; see rpc.MethodTimeout and rpc.MessageRetries.
		Timeout  time.Duration `json:"timeout_ns,omitempty"`
		Attempts int           `json:"attempts,omitempty"`
		Backoff  time.Duration `json:"backoff_ns,omitempty"`
	}
	// LeaveRequest is empty.
	LeaveRequest struct{}
	// LeaveReply names the node that leaves.
	LeaveReply struct {
		Node string `json:"node"`
	}
	// StatsRequest is empty.
	StatsRequest struct{}
	// StatsReply holds every counter by name.
	StatsReply struct {
		Counters map[string]uint64 `json:"counters"`
	}
)

// The values of admin.MemberInfo.Reach.
const (
	ReachOK   = "ok"
	ReachTCP  = "tcp only"
	ReachUDP  = "udp only"
	ReachNone = "none"
)
