package adminrpc

import (
	"time"

	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

// These methods repair the built-in store.
var (
	// StoreRecover restarts the built-in store from its most recent surviving copy, after a majority of its
	// voters is lost for good. It fails with FailedPrecondition while a majority is reachable, unless an
	// earlier recovery has left two histories.
	StoreRecover = rpc.NewMethod[StoreRecoverRequest, StoreRecoverReply]("mesh.StoreRecover", rpc.Strict(), rpc.MethodTimeout(10*time.Minute), rpc.Requires(rpc.RoleAdmin))
	// StoreCompact makes each replica of the built-in store rewrite its database without the free space.
	// It returns when all are done. Calls continue meanwhile.
	StoreCompact = rpc.NewMethod[struct{}, admin.StoreStatusReply]("mesh.StoreCompact", rpc.Strict(), rpc.MethodTimeout(time.Hour), rpc.Requires(rpc.RoleAdmin))
	// StoreVerify scrubs all replicas of the built-in store, and returns the status afterwards.
	StoreVerify = rpc.NewMethod[struct{}, admin.StoreStatusReply]("mesh.StoreVerify", rpc.Strict(), rpc.MethodTimeout(12*time.Hour), rpc.Requires(rpc.RoleAdmin))
	// StoreInitForRestore is admin.StoreInit for a store that serves nothing until a backup is restored into it.
	StoreInitForRestore = rpc.NewMethod[struct{}, admin.StoreStatusReply]("mesh.StoreInitForRestore", rpc.Strict(), rpc.MethodTimeout(time.Minute), rpc.Requires(rpc.RoleAdmin))
)

type (
	// StoreRecoverRequest asks for a recovery. Without Force, the reply only describes it.
	StoreRecoverRequest struct {
		Force bool `json:"force"`
		// Keep decides between two histories: it names a node with a copy of the one that survives.
		Keep string `json:"keep,omitempty"`
	}
	// StoreRecoverReply describes a recovery. Writes after LastWrite that only the Lost voters had
	// stored are missing from the recovered store, even if they were acknowledged.
	StoreRecoverReply struct {
		Node      string    `json:"node"`       // its copy is the source
		Index     uint64    `json:"index"`      // of that copy's last log entry
		LastWrite time.Time `json:"last_write"` // the time of its last write; zero if unknown
		Lost      []string  `json:"lost"`       // the nodes of the voters that are given up
	}
)

// StoreBackups describes the scheduled backups. Only a daemon with --backup-to serves it.
var StoreBackups = rpc.NewMethod[struct{}, admin.BackupStatus]("mesh.StoreBackups", rpc.Strict(), rpc.Requires(rpc.RoleRead))
