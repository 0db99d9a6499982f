package mongodb

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/clusterversion"
)

const (
	minWireVersion = 25 // MongoDB 8.0
	metaID         = "store"

	// idMarker is set in the id of every store, so that no id is 0.
	idMarker = 1 << 63
	// idBytes is how much of the collection's UUID enters that id.
	idBytes = 8
)

// The indexes of the collection "records". Every query names one. Replacing a state changes none of them.
const (
	byID       = "_id_"
	byKey      = "key"
	byCoverage = "coverage"
	byEntry    = "entry"
	byExpiry   = "expiry"
	byAttempt  = "attempt"
	byKind     = "kind"
	bySeq      = "seq"
	byTarget   = "target"
	byMessage  = "message"
)

// metadata is the only document of the collection "store". The last three fields are those of clock.Row.
type metadata struct {
	ID         int64
	Format     int64 // see formatOf
	Active     int64 // the cluster version; 0 in a store from before release 0.4
	Skip       skip
	Correction int64
	Confirmed  int64
	Resumed    bool
}

// identity describes the store that a node has found. It is immutable.
type identity struct {
	// id depends on uuid, so that a restored dump is another store. A resharded store looks the same as that.
	id uint64
	// uuid is that of the collection "records".
	uuid    bson.Binary
	sharded bool
}

func exists() bson.M { return bson.M{"$exists": true} }

func ascending(fields ...string) (keys bson.D) {
	for _, field := range fields {
		keys = append(keys, bson.E{Key: field, Value: 1})
	}
	return keys
}

func indexes() []mongo.IndexModel {
	// Each index has only the documents whose field meets the condition.
	partial := func(name, field string, condition bson.M, keys ...string) mongo.IndexModel {
		opts := options.Index().SetName(name).SetPartialFilterExpression(bson.M{field: condition})
		return mongo.IndexModel{Keys: ascending(keys...), Options: opts}
	}
	return []mongo.IndexModel{
		partial(byKey, "c", exists(), "_id.e"),
		partial(byCoverage, "c", exists(), "c", "_id.e"),
		partial(byEntry, "f", exists(), "f"),
		partial(byExpiry, "x", exists(), "x"),
		partial(byAttempt, "m.class", unblocked(), "m.next"),
		partial(byKind, "m.class", unblocked(), "m.kind", "m.next"),
		partial(bySeq, "m.class", exists(), "m.class", "m.seq"),
		partial(byTarget, "m.class", exists(), "_id.e", "m.class", "m.seq"),
		partial(byMessage, "m.class", exists(), "_id.k"),
	}
}

// Init creates the store unless it exists, and shards it if the URL leads to routers. Call it once in the life of a
// cluster, and not at every start: a mistyped database would then be an empty store instead of an error.
func (s *Store) Init(ctx context.Context) error { return s.InitWith(ctx, clusterversion.Newest) }

// InitWith is Init for a store that has a cluster version, and empty entities from its first instant. It is unstable: only
// a node needs it.
func (s *Store) InitWith(ctx context.Context, version int, first ...store.EntityID) error {
	return s.run(ctx, func(ctx context.Context) error { return s.create(ctx, version, first) })
}

func (s *Store) create(ctx context.Context, version int, first []store.EntityID) error {
	sharded, err := s.checkServers(ctx)
	if err != nil {
		return err
	}
	_, _, err = s.identify(ctx)
	isNew := errors.Is(err, store.ErrNotInitialized)
	if err != nil && !isNew {
		return err
	}

	shardKey := bson.M{"_id.e": "hashed"}
	models := indexes()
	if sharded {
		models = append(models, mongo.IndexModel{Keys: shardKey})
	}
	if _, err := s.records.Indexes().CreateMany(ctx, models); err != nil {
		return err
	}
	if sharded {
		command := bson.D{
			{Key: "shardCollection", Value: s.db.Name() + "." + s.records.Name()},
			{Key: "key", Value: shardKey},
		}
		if err := s.admin.RunCommand(ctx, command).Err(); err != nil {
			return err
		}
	}

	if err := s.db.CreateCollection(ctx, s.meta.Name()); err != nil {
		return err
	}
	now, err := s.serverTime(ctx)
	if err != nil {
		return err
	}
	if !isNew {
		return nil
	}
	for _, id := range first {
		head := &document{ID: headID(id), Type: typeHead, Version: 1, Last: 1, Coverage: entityKey(id.Kind, "")}
		if _, err := s.records.InsertOne(ctx, head); err != nil && !mongo.IsDuplicateKeyError(err) {
			return err
		}
	}
	// This comes last, so that an interrupted Init leaves no store.
	insert := bson.M{"$setOnInsert": metadata{ID: random(1 << 62), Format: formatOf(version), Active: int64(version), Confirmed: now}}
	_, err = s.meta.UpdateByID(ctx, metaID, insert, options.UpdateOne().SetUpsert(true))
	return err
}

// checkServers rejects the unsafe settings that a client can see. A router does not show those of its shards.
func (s *Store) checkServers(ctx context.Context) (sharded bool, err error) {
	var hello struct {
		Msg      string
		Arbiters []string
		Set      string `bson:"setName"`
		Wire     int    `bson:"maxWireVersion"`
	}
	err = s.admin.RunCommand(ctx, bson.M{"hello": 1}).Decode(&hello)
	isRouter := hello.Msg == "isdbgrid"
	switch {
	case err != nil:
		return false, err
	case hello.Wire < minWireVersion:
		return false, fmt.Errorf("%w: the server is too old; use MongoDB 8.0 or later", ErrUnsupported)
	case isRouter:
		return true, nil
	case hello.Set == "":
		return false, fmt.Errorf(
			"%w: a standalone server has no transactions; make it a replica set with --replSet and rs.initiate()",
			ErrUnsupported)
	case len(hello.Arbiters) > 0:
		return false, fmt.Errorf(
			"%w: an arbiter cannot acknowledge majority writes; replace it by a member with data", ErrUnsupported)
	}
	return false, s.checkJournal(ctx)
}

// checkJournal rejects a replica set that acknowledges majority writes before they are on disk.
func (s *Store) checkJournal(ctx context.Context) error {
	reply, err := s.admin.RunCommand(ctx, bson.M{"replSetGetConfig": 1}).Raw()
	_, refused := errors.AsType[mongo.CommandError](err)
	if refused && !mongo.IsNetworkError(err) {
		return nil // The command needs a privilege that nodes may lack.
	}

	journaled, ok := reply.Lookup("config", "writeConcernMajorityJournalDefault").BooleanOK()
	if ok && !journaled {
		return fmt.Errorf("%w: a crash could lose commits; set writeConcernMajorityJournalDefault to true",
			ErrUnsupported)
	}
	return err
}

// identify reads which store the database holds now, and migrates it if necessary. It does not set identity.sharded.
func (s *Store) identify(ctx context.Context) (found identity, meta metadata, err error) {
	specs, err := s.db.ListCollectionSpecifications(ctx, bson.M{"name": s.records.Name()})
	if err != nil {
		return found, meta, err
	}
	hasRecords := len(specs) > 0 && specs[0].UUID != nil && len(specs[0].UUID.Data) >= idBytes

	err = s.meta.FindOne(ctx, bson.M{"_id": metaID}).Decode(&meta)
	switch {
	case !hasRecords || errors.Is(err, mongo.ErrNoDocuments):
		return found, meta, fmt.Errorf("%w in the database %q; "+
			"in a new cluster, run 'meshnode store init', and otherwise check the database's name",
			store.ErrNotInitialized, s.db.Name())
	case err != nil:
		return found, meta, err
	case meta.Format < firstFormat:
		return found, meta, fmt.Errorf("%w: the collection %q has no format", ErrUnsupported, s.meta.Name())
	case meta.Format > formatOf(clusterversion.Newest):
		return found, meta, checkVersion(meta.Format - formatOf(0))
	}
	uuid := *specs[0].UUID
	if meta.Format == firstFormat {
		err = s.migration.Await(ctx, func() error { return s.migrate(s.closed, uuid) })
	}
	id := uint64(meta.ID) ^ binary.BigEndian.Uint64(uuid.Data)
	return identity{id: id | idMarker, uuid: uuid}, meta, err
}
