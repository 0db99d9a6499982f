package admin

import (
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// These methods operate the store. Only nodes that have one serve them.
var (
	// StoreStatus asks all members about the store. It also works without a leader.
	StoreStatus = rpc.NewMethod[struct{}, StoreStatusReply]("mesh.StoreStatus", rpc.Strict(), rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
	// StoreInit creates the store. It fails with AlreadyExists if a member knows one, and with
	// Unavailable if a member does not answer. The store is writable once it has enough voters.
	StoreInit = rpc.NewMethod[struct{}, StoreStatusReply]("mesh.StoreInit", rpc.Strict(), rpc.MethodTimeout(time.Minute), rpc.Requires(rpc.RoleAdmin))
	// StoreAdopt gives a database to the node's cluster, and returns that cluster's name. The request names the cluster that
	// has the database now. With another name, it fails with FailedPrecondition.
	StoreAdopt = rpc.NewMethod[string, string]("mesh.StoreAdopt", rpc.Idempotent(), rpc.Requires(rpc.RoleAdmin))
	// StoreConfirmTime makes the earlier timers with a time of day follow the majority's wall clocks; see
	// StoreStatusReply.Unconfirmed. It fails with FailedPrecondition if they differ from the request by over a minute.
	StoreConfirmTime = rpc.NewMethod[ConfirmTimeRequest, ConfirmTimeReply]("mesh.StoreConfirmTime", rpc.Strict(), rpc.Requires(rpc.RoleAdmin))
)

type (
	// ConfirmTimeRequest states the true time.
	ConfirmTimeRequest struct {
		Now time.Time `json:"now"`
	}
	// ConfirmTimeReply says how far the time of day has moved forward, in seconds.
	ConfirmTimeReply struct {
		Step float64 `json:"step_seconds"`
	}
	// StoreStatusReply is the state of the store. Replicas is 0 unless it is the built-in one.
	StoreStatusReply struct {
		ID     string `json:"id,omitempty"`     // 16 hex digits; empty before StoreInit
		Leader string `json:"leader,omitempty"` // the node's name; empty if there is none
		Term   uint64 `json:"term"`
		// Problem says why the store rejects writes, and what to do. It is empty if it accepts them.
		Problem string      `json:"problem,omitempty"`
		Cause   WarningType `json:"cause,omitempty"` // of Problem; empty if it is unknown
		// Warnings name what puts data at risk although the store may accept writes, such as a member with
		// the wrong store, a missing copy or a full disk.
		Warnings []Warning `json:"warnings,omitempty"`
		// Skew is how far the wall clock of SkewOf is ahead of the members' median, in seconds. No other
		// member or database differs more.
		Skew   float64 `json:"skew_seconds"`
		SkewOf string  `json:"skew_of,omitempty"`
		// Unconfirmed is how far the majority's wall clocks have leapt ahead of the time of day that timers follow, in
		// seconds. Unless it is 0, there is a warning.
		Unconfirmed float64 `json:"unconfirmed_seconds,omitempty"`
		// Late is how much of the latest long stop, or of the age of a restored backup, has not counted toward the
		// delays that began before LateBefore, in seconds. See entity.MaxDowntime.
		Late       float64 `json:"late_seconds,omitempty"`
		LateBefore string  `json:"late_before,omitempty"` // in RFC 3339
		Replicas   int     `json:"replicas"`              // the requested number of voters
		// Tolerates is how many more voters can fail before the store stops. It is negative if too
		// many have failed.
		Tolerates int         `json:"tolerates"`
		Nodes     []StoreNode `json:"nodes"` // the replicas, then the other nodes with a data directory
		// ClusterVersion is the active one, or 0 if it is unknown. Unfinalized means that all members which answer support
		// a newer one; see UpgradeFinalize.
		ClusterVersion int  `json:"cluster_version,omitempty"`
		Unfinalized    bool `json:"unfinalized,omitempty"`
		// Backups is nil if no member runs with --backup-to, or if the store cannot be read.
		Backups *BackupStatus `json:"backups,omitempty"`
	}
	// BackupStatus describes the scheduled backups. They are overdue while Age exceeds MaxAge.
	BackupStatus struct {
		To        string `json:"to"`
		Schedule  string `json:"schedule"`
		Keep      int    `json:"keep"`
		Encrypted bool   `json:"encrypted"`      // Last is encrypted
		Last      string `json:"last,omitempty"` // the file name of the last verified backup
		Bytes     int64  `json:"bytes"`          // of Last
		// Age is the time since Last began, or without it, since the store first needed a backup, in seconds.
		Age    float64 `json:"age_seconds"`
		MaxAge float64 `json:"max_age_seconds"`
		Error  string  `json:"error,omitempty"` // of the latest attempt
		Full   bool    `json:"full,omitempty"`  // Error is a lack of space at the destination
		// KeysChanged means that Last is encrypted to other keys than the node is configured with.
		KeysChanged bool `json:"keys_changed,omitempty"`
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
		// Damaged means that its file has lost data. It can still be Healthy, which means that it counts towards the quorum.
		Damaged bool `json:"damaged,omitempty"`
		// ScrubAge is the time since its last complete scrub began, in seconds.
		ScrubAge float64 `json:"scrub_age_seconds,omitempty"`
	}
)
