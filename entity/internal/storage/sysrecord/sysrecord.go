// Package sysrecord declares all system records of a store, and what a backup and a restore do with each. The package that
// uses a record defines its contents.
package sysrecord

import (
	"context"
	"fmt"

	"github.com/meshnode/meshnode/entity/store"
)

// Record is an entity that meshnode stores for its own use. A restore never copies a record from the backup into the store.
type Record struct {
	ID      store.EntityID
	Backup  BackupRule
	Restore RestoreRule
}

// BackupRule says what a backup does with a record.
type BackupRule uint8

const (
	Omit    BackupRule = iota + 1
	Include            // the restore reads it
	Refuse             // there is no backup while the record exists
)

// RestoreRule says what a restore that replaces a store's data does with that store's record.
type RestoreRule uint8

const (
	Keep RestoreRule = iota + 1
	Delete
)

const jobKind = "mesh.job"

// The records with a fixed id. Of must list each.
var (
	// Origin exists only in backups. Its state is the id of their store, its version their store time, and its schema their
	// cluster version.
	Origin = Record{store.EntityID{Kind: "mesh.store"}, Include, Keep}
	// Clock is a storeclient.Clock. A restore adjusts the store's own, so that the backup's delays go on.
	Clock = Record{store.EntityID{Kind: "mesh.clock"}, Include, Keep}
	// RestoreMarker exists while a restore is incomplete. A node that has seen it makes no loads, commits or claims.
	RestoreMarker = Record{store.EntityID{Kind: "mesh.restore"}, Refuse, Keep}
	// Pauses is a pausetable.Table. It lists the kinds that an operator has paused, which stay paused through a restore.
	Pauses = Record{store.EntityID{Kind: "mesh.pause"}, Include, Keep}
	// Blocks exists only in backups, once for each page of the registers that block users.
	Blocks = Record{store.EntityID{Kind: jobKind, Key: "mesh.blocks"}, Include, Keep}
	// SavedBlocks has the pages of those registers in a store.
	SavedBlocks = Record{store.EntityID{Kind: jobKind, Key: "mesh.blocks.saved"}, Omit, Keep}
	// LastBackup describes the latest scheduled backup. Restored data needs a new one.
	LastBackup = Record{store.EntityID{Kind: jobKind, Key: "mesh.backup"}, Omit, Delete}
	// BackupFiles lists the files that the scheduled backups have written. Those outlast a restore.
	BackupFiles = Record{store.EntityID{Kind: jobKind, Key: "mesh.backup.files"}, Omit, Keep}
	// BackupWriter says which cluster has written those files, because a copy of a database has the same records.
	BackupWriter = Record{store.EntityID{Kind: jobKind, Key: "mesh.backup.writer"}, Omit, Keep}
	// Comparison is the result of comparing the replicas of the built-in store. It needs clusterversion.ReplicaComparison.
	Comparison = Record{store.EntityID{Kind: jobKind, Key: "mesh.comparison"}, Omit, Keep}
	// Owner is the name of the cluster that uses a database. The built-in store has none.
	Owner = Record{store.EntityID{Kind: jobKind, Key: "mesh.cluster"}, Omit, Keep}
	// Ancestry is a backup.Ancestry. Each restore writes it.
	Ancestry = Record{store.EntityID{Kind: jobKind, Key: "mesh.ancestry"}, Include, Keep}
)

// Migration returns the record with the progress of a kind's migration. A restore may be meant to undo that very migration.
func Migration(kind string) Record {
	return Record{store.EntityID{Kind: jobKind, Key: kind}, Omit, Delete}
}

// Of returns the record with an id, or false if the id is one of the application's.
func Of(id store.EntityID) (Record, bool) {
	for _, r := range []Record{Origin, Clock, RestoreMarker, Pauses, Blocks, SavedBlocks, LastBackup, BackupFiles, BackupWriter, Comparison, Owner, Ancestry} {
		if r.ID == id {
			return r, true
		}
	}
	if id.Kind == jobKind {
		return Migration(id.Key), true
	}
	return Record{}, false
}

// Read returns the read of the record. The version of its result is 0 if the record does not exist.
func (r Record) Read() store.Read { return store.Read{Entity: r.ID} }

// Put returns the transaction that replaces the record, unless that has changed since it was read with the given version.
func (r Record) Put(read store.Version, state []byte) store.Txn {
	return store.Txn{Changes: []store.Change{{Entity: r.ID, Version: read, Op: store.Put, State: state}}}
}

// Load reads records from a store in one batch, and returns a value for each.
func Load(ctx context.Context, s store.Store, records ...Record) ([]store.Value, error) {
	reads := make([]store.Read, len(records))
	for i, r := range records {
		reads[i] = r.Read()
	}
	values, err := s.Load(ctx, reads)
	if err == nil && len(values) != len(reads) {
		return nil, fmt.Errorf("the store returned %d results for %d requests", len(values), len(reads))
	}
	return values, err
}
