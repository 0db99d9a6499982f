package adminrpc

import (
	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/rpc"
)

// These methods explain where keys go.
var (
	// Explain returns a key's partition, owner and fallback owners by the asked node's table.
	Explain = rpc.NewMethod[ExplainRequest, ExplainReply]("mesh.Explain", rpc.Strict(), rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
	// Ring returns how a node's table divides the keys, and the latest changes of the table.
	Ring = rpc.NewMethod[RingRequest, RingReply]("mesh.Ring", rpc.Strict(), rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
	// Metrics returns a node's metrics in the Prometheus text format.
	Metrics = rpc.NewMethod[MetricsRequest, MetricsReply]("mesh.Metrics", rpc.Strict(), rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
)

type (
	// ExplainRequest names a key and its service. An empty Service selects the cluster-wide table.
	ExplainRequest struct {
		Key     string `json:"key"`
		Service string `json:"service,omitempty"`
	}
	// ExplainReply is one node's view of the key.
	ExplainReply struct {
		Node        string      `json:"node"`
		Ready       bool        `json:"ready"`
		Why         string      `json:"why,omitempty"` // the reason, if the node is not ready
		Key         string      `json:"key"`
		Partition   uint32      `json:"partition"`
		Owners      []OwnerInfo `json:"owners"` // the owner, then up to two fallback owners in order
		Held        bool        `json:"held"`   // this node owns the key, but its partition is not open yet
		Fingerprint string      `json:"fingerprint"`
		// MembersDigest is the same as in PingReply. Members that are ready agree if they have the
		// same digest and the same fingerprint.
		MembersDigest string `json:"members_digest"`
		Members       int    `json:"members"` // live members
		InTable       int    `json:"in_table"`
		Partitions    uint32 `json:"partitions"`
		Slack         int    `json:"slack_permille"`
		// LastChange is the latest change of the table, AgeSeconds ago. Nil: there was none.
		LastChange *TableChange `json:"last_change,omitempty"`
		AgeSeconds float64      `json:"age_s"`
		// Placement says how plans and rollouts affect the key, as lines of text.
		Placement []string `json:"placement,omitempty"`
	}
	// OwnerInfo is an owner as the asked node knows it.
	OwnerInfo struct {
		Name   string `json:"name"`
		Zone   string `json:"zone,omitempty"`
		Passed bool   `json:"passed,omitempty"` // it is unreachable, so calls bypass it
	}
	// RingRequest names a service. An empty one selects the cluster-wide table.
	RingRequest struct {
		Service string `json:"service,omitempty"`
	}
	// RingReply describes a node's table.
	RingReply struct {
		Node        string      `json:"node"`
		Fingerprint string      `json:"fingerprint"`
		Partitions  uint32      `json:"partitions"`
		Slack       int         `json:"slack_permille"`
		Spread      float64     `json:"spread"` // highest ShareInfo.Load; 1 is perfect balance
		Bytes       int         `json:"bytes"`  // memory that the table takes
		Shares      []ShareInfo `json:"shares"` // by name
		// Changes are the latest table changes, oldest first. A node records none for a service that
		// it does not serve.
		Changes []TableChange `json:"changes"`
		// Waiting is the state that the asked node has yet to send or receive: that of all services
		// if none was named.
		Waiting []HandoffWait `json:"waiting,omitempty"`
		// Plan and Rollout are those of the service. Adjusted lists, if none was named, the services that have either.
		Plan     placement.Plan    `json:"plan,omitzero"`
		Rollout  placement.Rollout `json:"rollout,omitzero"`
		Adjusted []string          `json:"adjusted,omitempty"`
	}
	// ShareInfo is the share of one member.
	ShareInfo struct {
		Name       string  `json:"name"`
		Zone       string  `json:"zone"`
		Weight     float64 `json:"weight"`
		Partitions int     `json:"partitions"`
		Capacity   int     `json:"capacity"`
		Fraction   float64 `json:"fraction"`         // of all partitions
		Load       float64 `json:"load"`             // relative to the fair share
		Canary     bool    `json:"canary,omitempty"` // it has the version of the rollout
	}
	// MetricsRequest is empty.
	MetricsRequest struct{}
	// MetricsReply holds the metrics in the Prometheus text format.
	MetricsReply struct {
		Text string `json:"text"`
	}
)

// HandoffWait is a group of partitions that a node holds or owns, and does not serve yet.
type HandoffWait struct {
	Service    string `json:"service"`
	Partitions int    `json:"partitions"`
	// Reason is what they wait for: "calls" (in flight here), "send" (Node's acknowledgment),
	// "receive" (state from Node), "confirm" (Node's confirmation that it holds no state), "import"
	// (Handoff.Import) or "owner" (any member to own them).
	Reason string `json:"reason"`
	Node   string `json:"node,omitempty"`
	Error  string `json:"error,omitempty"` // the latest failure
	Text   string `json:"text"`            // human-readable summary
}
