package checkpoint

import (
	"context"
	"errors"
)

// Store keeps the latest checkpoint of each partition. Postgres implements it.
type Store interface {
	// Load returns the checkpoints that are later than the versions in known, which is keyed by partition.
	Load(ctx context.Context, known map[uint32]uint64) ([]Checkpoint, error)
	// Save stores a checkpoint, or fails with ErrConflict if the store has that version or a later one. It is atomic. After
	// any other error, the checkpoint may have been stored, or may be stored later.
	Save(ctx context.Context, c Checkpoint) error
}

// Checkpoint is the saved state of one partition.
type Checkpoint struct {
	Partition uint32
	Version   uint64 // counts the partition's checkpoints, from 1
	Data      []byte
}

// ErrConflict means that the store has a checkpoint that the caller has not loaded yet.
var ErrConflict = errors.New("checkpoint: the partition has a later checkpoint")
