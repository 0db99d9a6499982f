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

	"github.com/meshnode/meshnode/entity/internal/checks/mongotest"
	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/internal/disk"
	"github.com/meshnode/meshnode/tests/fixture"
)

// These functions copy a store as it is on disk or in its database, which a backup would not.

func emptyStoreFlags(t *testing.T, store string) []string {
	switch store {
	case "postgres":
		return []string{"--store", pgtest.Start(t).URL()}
	case "mongodb":
		return []string{"--store", mongotest.ReplicaSet(t, 1).URL()}
	default:
		return []string{"--store", "builtin", "--store-replicas", "1", "--data-dir", t.TempDir()}
	}
}

// saveStore writes the store of emptyStoreFlags to a compressed file. No node may be using it.
func saveStore(t *testing.T, store string, flags []string, file string) {
	location := flags[len(flags)-1]
	dump := filepath.Join(t.TempDir(), "dump")
	switch store {
	case "builtin":
		pack(t, location, file, "--exclude=*.json*") // The fixture datadir has those.
		return
	case "postgres":
		fixture.MustExecute(t, "env", "PGPASSWORD="+pgtest.Password, "pg_dump", "--format=custom", "--compress=0", "--no-owner", "--file", dump, location)
	case "mongodb":
		saveMongoDB(t, connectMongoDB(t, location), dump)
	}
	writeFile(t, file, fixture.MustExecute(t, "gzip", "--best", "--no-name", "--stdout", dump))
}

// loadStore returns the flags of a new store with the contents of a file from saveStore.
func loadStore(t *testing.T, store, file string) (flags []string) {
	flags = emptyStoreFlags(t, store)
	location := flags[len(flags)-1]
	if store == "builtin" {
		unpack(t, file, location)
		adoptLog(t, location)
		return flags
	}
	dump := filepath.Join(t.TempDir(), "dump")
	writeFile(t, dump, fixture.MustExecute(t, "gzip", "--decompress", "--stdout", file))
	if store == "postgres" {
		fixture.MustExecute(t, "env", "PGPASSWORD="+pgtest.Password, "pg_restore", "--no-owner", "--single-transaction", "--dbname", location, dump)
	} else {
		loadMongoDB(t, connectMongoDB(t, location), dump)
	}
	return flags
}

// shiftToPresent moves the times in a PostgreSQL store of 0.1, as if it had stopped an hour ago. That schema has no
// clock but the server's, so the whole age of the fixture would count, and its entities and results would have expired.
func shiftToPresent(t *testing.T, url string) {
	const sql = `
		CREATE TEMPORARY TABLE age AS SELECT (extract(epoch FROM now() - interval '1 hour') * 1e6)::bigint - max(created) AS micros
			FROM meshnode.messages;
		UPDATE meshnode.results SET expires = expires + micros FROM age;
		UPDATE meshnode.messages SET created = created + micros, due = due + micros, next_attempt = next_attempt + micros FROM age;`
	fixture.MustExecute(t, "env", "PGPASSWORD="+pgtest.Password, "psql", "--no-psqlrc", "--command", sql, url)
}

// pack writes a directory to a compressed archive, which keeps the modes of its files.
func pack(t *testing.T, dir, file string, flags ...string) {
	flags = append(flags, "--owner=0", "--group=0", "--numeric-owner", "--exclude=ballast", "-C", dir, "-czf", file, ".")
	fixture.MustExecute(t, "tar", flags...)
}

func unpack(t *testing.T, file, dir string) {
	fixture.MustExecute(t, "tar", "--no-same-owner", "--touch", "-C", dir, "-xzf", file)
}

// adoptLog puts the file's new id into the header of a redo log, so that its replica does not count as a copy.
func adoptLog(t *testing.T, dataDir string) {
	const idOffset, checksumOffset = 8, 24
	file := filepath.Join(dataDir, "store", "redo.log")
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
	names, err := db.ListCollectionNames(ctx, bson.M{})
	fixture.Must(t, err)
	for _, name := range names {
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
