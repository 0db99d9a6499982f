package checkpoint

import (
	"context"
	"errors"
)

// Store keeps one checkpoint per partition. README.md has both methods in SQL.
type Store interface {
	// Claim raises the partition's generation, and returns that with the latest checkpoint, or nil if there is none. It is atomic.
	Claim(ctx context.Context, partition uint32) (generation uint64, data []byte, err error)
	// Save stores a checkpoint, unless the store has a later one of that generation. It fails with ErrFenced if the partition
	// has a later generation.
	Save(ctx context.Context, partition uint32, v Version, data []byte) error
}

// ErrFenced means that another node has claimed the partition since this copy was loaded.
var ErrFenced = errors.New("checkpoint: the partition has a later generation")

// Version orders the copies of a partition.
type Version struct {
	Generation uint64 // the fencing token from Claim; a handoff keeps it
	Sequence   uint64 // counts the writes within a generation
}

// Before reports whether v is older than other.
func (v Version) Before(other Version) bool {
	return v.Generation < other.Generation || v.Generation == other.Generation && v.Sequence < other.Sequence
}
