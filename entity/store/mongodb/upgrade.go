package mongodb

import (
	"cmp"
	"context"
	"fmt"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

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

// addKinds sets the Kind of the unblocked pending messages that lack one. Release 0.2 has written those, and 0.3 may have
// stopped before it had converted all. Blocked ones get it when a commit next writes them.
func (s *Store) addKinds(ctx context.Context) error {
	if s.hasAllKinds.Load() || s.readOnly.Load() {
		return nil
	}
	missing := query{index: byKind, filter: bson.M{"m.class": unblocked(), "m.kind": nil}, limit: maxIDs, only: queueFields()}
	setKind := bson.A{bson.M{"$set": bson.M{"m.kind": bson.M{"$first": bson.M{"$split": bson.A{"$_id.e", sep}}}}}}
	return s.call(ctx, func(ctx context.Context) error {
		for {
			docs, err := s.list(ctx, missing)
			if err != nil || len(docs) == 0 {
				s.hasAllKinds.Store(err == nil)
				return err
			}
			if _, err := s.records.UpdateMany(ctx, idFilter(idsOf(docs)), setKind, options.UpdateMany().SetHint(byID)); err != nil {
				return err
			}
		}
	})
}
