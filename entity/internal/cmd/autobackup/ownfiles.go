package autobackup

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/meshnode/meshnode/entity/internal/cmd/archive"
	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
)

const (
	tagSize = 4
	// recentTags is how many tags are kept without a file, because their uploads may still be running.
	recentTags = 1000
)

var errSharedLocation = errors.New("a copy of this store uses the same location")

// ownFiles tells this store's backups from those of a copy, which has the same store id. Its record in the store is the
// sequence of their tags (see archive.Entry), oldest first.
//
// Invariant: before an upload begins, its tag is in the record or in unsaved.
type ownFiles struct {
	store   store.Store
	unsaved []uint32 // a full store accepts no tag, but still needs backups
}

func (o *ownFiles) load(ctx context.Context) (tags []uint32, version store.Version, err error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	values, err := sysrecord.Load(ctx, o.store, sysrecord.BackupFiles)
	if err != nil {
		return nil, 0, err
	}
	for rest := values[0].Record.State; len(rest) >= tagSize; rest = rest[tagSize:] {
		tags = append(tags, binary.BigEndian.Uint32(rest))
	}
	return append(tags, o.unsaved...), values[0].Record.Version, nil
}

// announce records a file that is about to be written, and forgets old ones that no longer exist.
func (o *ownFiles) announce(ctx context.Context, name string, existing []archive.Entry) error {
	tags, version, err := o.load(ctx)
	if err != nil {
		return err
	}
	next, _ := archive.ParseName(name)
	tags = append(tags, next.Tag)
	exists := map[uint32]bool{}
	for _, e := range existing {
		exists[e.Tag] = true
	}
	var data []byte
	for i, tag := range tags {
		if exists[tag] || i >= len(tags)-recentTags {
			data = binary.BigEndian.AppendUint32(data, tag)
		}
	}
	switch err := commit(ctx, o.store, sysrecord.BackupFiles.Put(version, data)); {
	case err == nil:
		o.unsaved = nil
	case errors.Is(err, store.ErrConflict):
		return fmt.Errorf("another node has begun a backup: %w", err)
	default:
		o.unsaved = append(o.unsaved, next.Tag)
	}
	return nil
}
