package mongodb

import (
	"context"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
)

// The formats of the documents and indexes. A release refuses a store with a later one.
//
// An upgrade runs in the background of every node, while the store is in use. Each step is idempotent, and the
// database shows which are left, so nodes may take them at once, and resume after a crash.
const (
	formatFirst = 1 // release 0.2
	formatKinds = 2 // the index byKind exists, and new messages have a Kind

	format = formatKinds
)

// hasKindIndex reports whether queries may use the index byKind.
func (s *Store) hasKindIndex() bool { return s.format.Load() >= formatKinds }

// upgrade takes the remaining steps to the current format. It waits for the first Claim, so that a command such as a
// backup does not lock out the nodes of the previous release.
func (s *Store) upgrade(ctx context.Context) error {
	if !s.claiming.Load() || s.readOnly.Load() {
		return nil
	}
	return s.call(ctx, func(ctx context.Context) error {
		if !s.hasKindIndex() {
			if err := s.createKindIndex(ctx); err != nil {
				return err
			}
			if _, err := s.meta.UpdateByID(ctx, metaID, bson.M{"$max": bson.M{"format": int64(formatKinds)}}); err != nil {
				return err
			}
			s.format.Store(formatKinds)
			s.log.Info().Int("format", formatKinds).Msg("upgraded the format of the store; older versions can no longer use it")
		}
		return s.addKinds(ctx)
	})
}

// createKindIndex returns when the index is built, also if another node has started the build.
func (s *Store) createKindIndex(ctx context.Context) error {
	index := bson.M{"name": byKind, "key": kindOrder(), "partialFilterExpression": bson.M{"m.class": unblocked()}}
	return s.db.RunCommand(ctx, bson.D{
		{Key: "createIndexes", Value: s.records.Name()},
		{Key: "collectionUUID", Value: s.identity.Load().uuid},
		{Key: "indexes", Value: bson.A{index}},
		{Key: "commitQuorum", Value: "majority"}, // The default would wait for a member that is down.
		{Key: "writeConcern", Value: bson.M{"w": "majority"}},
	}).Err()
}

// addKinds sets the Kind of the unblocked pending messages that lack one. The others get it when a commit next writes
// them. The check never ends, because a node of release 0.2 writes until it notices the new format. It costs one
// lookup in the index.
func (s *Store) addKinds(ctx context.Context) error {
	missing := query{index: byKind, filter: bson.M{"m.class": unblocked(), "m.kind": nil}, limit: maxIDs, only: queueFields()}
	setKind := bson.A{bson.M{"$set": bson.M{"m.kind": bson.M{"$first": bson.M{"$split": bson.A{"$_id.e", sep}}}}}}
	for {
		docs, err := s.list(ctx, missing)
		if err != nil || len(docs) == 0 {
			return err
		}
		if _, err := s.records.UpdateMany(ctx, idFilter(idsOf(docs)), setKind, options.UpdateMany().SetHint(byID)); err != nil {
			return err
		}
	}
}
