package replica

import (
	"errors"
	"fmt"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/state"
)

// Errors of Execute and Snapshot. The exported ones prove that the request had no effect.
var (
	// ErrNotLeader means that the replica does not lead the group, or has dropped the request. Retry
	// at the leader.
	ErrNotLeader = errors.New("the replica is not the leader")
	// ErrTooFewVoters means that Config.Replicas voters have not existed yet.
	ErrTooFewVoters = errors.New("the store has too few voters")
	// ErrFull means that a transaction of the request would grow a store whose disks are nearly full.
	ErrFull = fmt.Errorf("%w: the disks of its voters are nearly full; delete entities, or grow the volumes",
		store.ErrFull)
	// ErrTooOld means that the sender does not support the cluster version.
	ErrTooOld = fmt.Errorf("%w: %w for the cluster version of the store; install a newer release", store.ErrIncompatible, state.ErrUnreadable)
	// ErrSplit means that the disks are too full for so many transactions in one entry. Send fewer at once.
	ErrSplit       = errors.New("the batch is too large for a full store")
	errInterrupted = errors.New("the replica stopped following the log before the outcome was known")
)
