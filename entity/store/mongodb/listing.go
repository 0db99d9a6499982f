package mongodb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/meshnode/meshnode/entity/store"
)

func limitError(limit int) error { return fmt.Errorf("mongodb: a limit of %d; want at least 1", limit) }

// Scan implements store.Store.
func (s *Store) Scan(ctx context.Context, q store.ScanQuery) ([]store.Record, error) {
	if q.Limit <= 0 {
		return nil, limitError(q.Limit)
	}
	return view(ctx, s, true, func(ctx context.Context, _ int64) (page []store.Record, err error) {
		keys := between(entityKey(q.Kind, max(q.Prefix, q.From)), entityKey(q.Kind, q.Prefix)+sep)
		filter := bson.M{"_id.e": keys, "c": exists()}
		heads := query{index: byKey, filter: filter, sort: "_id.e", limit: q.Limit, brief: true}
		if q.Without != "" {
			coverages, err := s.coveragesWithout(ctx, q.Kind, q.Without)
			if err != nil || len(coverages) == 0 {
				return nil, err
			}
			heads.index = byCoverage
			heads.filter["c"] = bson.M{"$in": coverages}
		}
		docs, err := s.list(ctx, heads)
		for _, d := range docs {
			page = append(page, store.Record{
				Entity:  d.ID.entity(),
				Version: store.Version(d.Version),
				Schema:  d.Schema,
			})
		}
		return page, err
	})
}

// coveragesWithout returns the values of document.Coverage in a kind that lack the index. It takes a query for each
// distinct value, of which there is one for each version of the app whose entities are not reindexed yet.
func (s *Store) coveragesWithout(ctx context.Context, kind, index string) (coverages []string, err error) {
	prefix := entityKey(kind, "")
	from := prefix
	for {
		filter := bson.M{"c": between(from, prefix+sep)}
		d, err := s.first(ctx, query{index: byCoverage, filter: filter, sort: "c", brief: true})
		if err != nil || d == nil {
			return coverages, err
		}

		from = d.Coverage + "\x00"
		if !strings.Contains(d.Coverage, sep+encode(index)+sep) {
			coverages = append(coverages, d.Coverage)
		}
	}
}

// Find implements store.Store.
func (s *Store) Find(ctx context.Context, q store.FindQuery) (store.Matches, error) {
	if q.Limit <= 0 {
		return store.Matches{}, limitError(q.Limit)
	}
	from := entryKey(q.Kind, q.Index, store.Match{Value: q.From})
	to := entryKey(q.Kind, q.Index, store.Match{Value: q.To})
	if q.After != nil {
		after := entryKey(q.Kind, q.Index, *q.After)
		if q.Reverse {
			to = min(to, after)
		} else {
			from = max(from, after+"\x00")
		}
	}

	return view(ctx, s, true, func(ctx context.Context, _ int64) (found store.Matches, err error) {
		coverages, err := s.coveragesWithout(ctx, q.Kind, q.Index)
		found.Incomplete = len(coverages) > 0
		if err != nil || from >= to {
			return found, err
		}

		entries := query{index: byEntry, filter: bson.M{"f": between(from, to)}, sort: "f", reverse: q.Reverse, limit: q.Limit}
		err = s.eachEncoded(ctx, entries, func(entry bson.Raw) error {
			match, err := matchOf(entry)
			found.Page = append(found.Page, match)
			return err
		})
		return found, err
	})
}

// matchOf returns the key and the value in the BSON of an index entry. It avoids bson.Unmarshal, which would take most of
// the time of a find that reads thousands of entries.
func matchOf(entry bson.Raw) (store.Match, error) {
	entity, hasEntity := entry.Lookup("_id", "e").StringValueOK()
	_, value, hasValue := entry.Lookup("d", "b").BinaryOK()
	id := docID{Entity: entity}
	if !hasEntity || !hasValue {
		id.Key, _ = entry.Lookup("_id", "k").StringValueOK()
		return store.Match{}, damaged(id)
	}
	return store.Match{Value: string(value), Key: id.entity().Key}, nil
}

// Export implements store.Store. It fails if it outlasts the history that the servers keep.
func (s *Store) Export(ctx context.Context, q store.ExportQuery, yield func(store.Item) error) error {
	var yieldErr error
	err := s.call(ctx, func(ctx context.Context) error {
		return s.snapshot(ctx, nil, func(ctx context.Context) error {
			return s.export(ctx, q, func(item store.Item) error {
				yieldErr = yield(item)
				return yieldErr
			})
		})
	})
	if hasCode(err, codeSnapshotTooOld, codeSnapshotUnavailable, codeStaleChunkHistory) {
		cause, _ := errors.AsType[mongo.ServerError](err)
		err = fmt.Errorf("mongodb: the export has outlasted its snapshot; raise minSnapshotHistoryWindowInSeconds "+
			"on all servers, including config servers, above the time that it takes: %w", cause)
	}
	return cmp.Or(yieldErr, err)
}

// exportQueries returns the queries of an export, in its order.
func exportQueries(q store.ExportQuery, now int64) (queries []query) {
	heads := query{index: byKey, filter: bson.M{"c": exists()}}
	rows := query{index: byID, filter: bson.M{"t": bson.M{"$in": bson.A{typeGarbage, typeRow}}}, sort: "_id"}
	results := query{index: byExpiry, filter: bson.M{"t": typeResult, "x": bson.M{"$gt": now}}}
	var messages []query
	for status := store.Pending; status <= store.Dead; status++ {
		messages = append(messages, messageQuery(store.MessageQuery{Status: status}, now))
	}
	if from := entityKey(q.Kind, q.Prefix); q.Kind != "" {
		entities := between(from, from+sep)
		ids := between(docID{Entity: from}, docID{Entity: from + sep})
		heads.filter["_id.e"] = entities
		rows.filter["_id"] = ids
		results.filter["_id"] = ids
		results.index = byID
		messages = []query{{index: byTarget, filter: bson.M{"_id.e": entities, "m.class": exists(), "x": unexpired(now)}}}
	}
	if !q.NoStates {
		queries = append(queries, heads, rows)
	}
	if !q.NoResults {
		queries = append(queries, results)
	}
	if !q.NoMessages {
		queries = append(queries, messages...)
	}
	return queries
}

func (s *Store) export(ctx context.Context, selection store.ExportQuery, yield func(store.Item) error) error {
	now, err := s.now()
	if err != nil {
		return err
	}
	// An entity's ranges of garbage come just before its rows, and hide those that they contain.
	var entity string
	var garbage []store.Range
	visit := func(d *document) error {
		if d.ID.Entity != entity {
			entity = d.ID.Entity
			garbage = nil
		}
		if d.Type == typeGarbage {
			garbage = append(garbage, *d.Garbage)
			return nil
		}
		if slices.ContainsFunc(garbage, func(keys store.Range) bool { return keys.Contains(d.ID.Key) }) {
			return nil
		}
		if err := s.loadParts(ctx, d); err != nil {
			return err
		}
		return yield(d.item())
	}
	for _, q := range exportQueries(selection, now) {
		if err := s.each(ctx, q, visit); err != nil {
			return err
		}
	}
	return nil
}

func (d *document) item() store.Item {
	item := store.Item{Entity: d.ID.entity()}
	switch d.Type {
	case typeHead:
		item.Record = new(d.record())
	case typeRow:
		item.Row = new(d.row())
	case typeResult:
		item.Result = d.result()
	case typeMessage:
		item.Message = new(d.message())
		if d.Expires != 0 {
			item.Expires = timeOf(d.Expires)
		}
	}
	return item
}
