package mongodb

import (
	"cmp"
	"context"
	"fmt"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/meshnode/meshnode/internal/base/clusterversion"
	"github.com/meshnode/meshnode/internal/base/pause"
)

// formatOf returns the metadata.Format that admits the releases which support a cluster version.
func formatOf(version int) int64 { return int64(version) + 1 }

// Finalize implements store.Store. It takes about half a minute.
//
// A transaction cannot check the format, which is on one shard. But a node makes no call with a reading of it that is older
// than maxReadingAge, so the version becomes active once those have expired. For a node that was frozen, or is cut off from
// that shard, document.Needs keeps it from all that the new version writes.
func (s *Store) Finalize(ctx context.Context, version int) error {
	info, err := s.Info(ctx)
	if err = cmp.Or(err, clusterversion.Check(version, clusterversion.Newest)); err != nil || info.ClusterVersion >= version {
		return err
	}
	return s.call(ctx, func(ctx context.Context) error {
		if _, err := s.meta.UpdateByID(ctx, metaID, bson.M{"$max": bson.M{"format": formatOf(version)}}); err != nil {
			return err
		}
		pause.Sleep(ctx, pruneDelay)
		_, err := s.meta.UpdateByID(ctx, metaID, bson.M{"$max": bson.M{"active": version}})
		return err
	})
}

// checkVersion fails if this release does not support a cluster version.
func checkVersion(version int64) error {
	if err := clusterversion.Check(int(version), clusterversion.Newest); err != nil {
		return fmt.Errorf("%w: %w", ErrUnsupported, err)
	}
	return nil
}
