//go:build process && linux

package upgrade

import (
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"os"
	"path/filepath"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/internal/disk"
	"github.com/meshnode/meshnode/tests/fixture"
)

// These functions copy a store as it is on disk or in its database, which a backup would not.

// saveStore writes the store of emptyStoreFlags to a file. No node may be using it.
func saveStore(t *testing.T, store string, flags []string, file string) {
	location := flags[len(flags)-1]
	switch store {
	case "postgres":
		fixture.MustExecute(t, "env", "PGPASSWORD="+pgtest.Password, "pg_dump", "--format=custom", "--no-owner", "--file", file, location)
	case "mongodb":
		saveMongoDB(t, connectMongoDB(t, location), file)
	default:
		fixture.MustExecute(t, "tar", "-C", location, "--exclude=ballast", "--exclude=*.json", "-czf", file, ".")
	}
}

// loadStore returns the flags of a new store with the contents of a file from saveStore.
func loadStore(t *testing.T, store, file string) (flags []string) {
	flags = emptyStoreFlags(t, store)
	location := flags[len(flags)-1]
	switch store {
	case "postgres":
		fixture.MustExecute(t, "env", "PGPASSWORD="+pgtest.Password, "pg_restore", "--no-owner", "--dbname", location, file)
	case "mongodb":
		loadMongoDB(t, connectMongoDB(t, location), file)
	default:
		fixture.MustExecute(t, "tar", "-C", location, "-xzf", file)
		adoptLog(t, filepath.Join(location, "store", "redo.log"))
	}
	return flags
}

// adoptLog puts the file's new id into the header of a redo log, so that its replica does not count as a copy.
func adoptLog(t *testing.T, file string) {
	const idOffset, checksumOffset = 8, 24
	log, err := os.ReadFile(file)
	fixture.Must(t, err)
	id, err := disk.System().ID(file)
	fixture.Must(t, err)
	binary.LittleEndian.PutUint64(log[idOffset:], id)
	binary.LittleEndian.PutUint32(log[checksumOffset:], crc32.Checksum(log[:checksumOffset], crc32.MakeTable(crc32.Castagnoli)))
	fixture.Must(t, os.WriteFile(file, log, 0o600))
}

// collectionDump is a collection of MongoDB. A file has a map from names to these, in BSON.
type collectionDump struct{ Indexes, Documents []bson.Raw }

func connectMongoDB(t *testing.T, url string) *mongo.Database {
	client, err := mongo.Connect(options.Client().ApplyURI(url))
	fixture.Must(t, err)
	t.Cleanup(func() { _ = client.Disconnect(context.Background()) })
	return client.Database("meshnode")
}

func saveMongoDB(t *testing.T, db *mongo.Database, file string) {
	ctx := t.Context()
	all := func(cursor *mongo.Cursor, err error) (docs []bson.Raw) {
		fixture.Must(t, err)
		fixture.Must(t, cursor.All(ctx, &docs))
		return docs
	}
	dump := map[string]collectionDump{}
	for _, name := range []string{"records", "store"} {
		c := db.Collection(name)
		dump[name] = collectionDump{Indexes: all(c.Indexes().List(ctx)), Documents: all(c.Find(ctx, bson.M{}))}
	}
	data, err := bson.Marshal(dump)
	fixture.Must(t, errors.Join(err, os.WriteFile(file, data, 0o600)))
}

func loadMongoDB(t *testing.T, db *mongo.Database, file string) {
	data, err := os.ReadFile(file)
	var dump map[string]collectionDump
	fixture.Must(t, errors.Join(err, bson.Unmarshal(data, &dump)))
	for name, c := range dump {
		_, err := db.Collection(name).InsertMany(t.Context(), c.Documents)
		fixture.Must(t, err)
		fixture.Must(t, db.RunCommand(t.Context(), bson.D{{Key: "createIndexes", Value: name}, {Key: "indexes", Value: c.Indexes}}).Err())
	}
}
