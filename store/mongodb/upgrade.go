package mongodb

import (
	"context"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
)

// format is that of the documents and indexes, since release 0.3. A store with another one is refused.
const format = 2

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
