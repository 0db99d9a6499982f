package mongodb

import (
	"context"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/meshnode/meshnode/internal/base/clusterversion"
)

// firstFormat is that of release 0.2, which lacks the index byKind, and the Kind of its messages.
//
// Each step of its migration is idempotent, and the database shows which are left. So nodes may take them at once, and
// resume after a crash.
const firstFormat = 1

// migrate builds the index byKind in the collection with the given UUID, and then raises the format, which locks out
// release 0.2. It returns when the index is built, also if another node has started the build.
func (s *Store) migrate(ctx context.Context, uuid bson.Binary) error {
	index := bson.M{"name": byKind, "key": kindOrder(), "partialFilterExpression": bson.M{"m.class": unblocked()}}
	err := s.db.RunCommand(ctx, bson.D{
		{Key: "createIndexes", Value: s.records.Name()},
		{Key: "collectionUUID", Value: uuid},
		{Key: "indexes", Value: bson.A{index}},
		{Key: "commitQuorum", Value: "majority"}, // The default would wait for a member that is down.
		{Key: "writeConcern", Value: bson.M{"w": "majority"}},
	}).Err()
	if err != nil {
		return err
	}
	_, err = s.meta.UpdateByID(ctx, metaID, bson.M{"$max": bson.M{"format": formatOf(clusterversion.Oldest)}})
	return err
}

// addKinds sets the Kind of the unblocked pending messages that lack one. It runs in the background, in a store of any
// format, because it follows migrate. Blocked messages get their Kind when a commit next writes them.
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
