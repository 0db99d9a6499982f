package mongodb

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/meshnode/meshnode/entity/store"
)

// maxIDs keeps a filter with the longest ids below the size limit of a command.
const maxIDs = 1000

// query selects documents through an index, which must also provide the order.
type query struct {
	index   string
	filter  bson.M
	sort    string
	reverse bool
	order   bson.D // instead of sort, for several fields
	limit   int    // 0 means none
	brief   bool   // omits document.Data
	only    bson.M // if set, omits all other fields but the id
	partial bool   // omits the shards that have not answered shortly before the deadline
}

func between(from, to any) bson.M { return bson.M{"$gte": from, "$lt": to} }

// rangeQuery selects the documents of one entity by docID.Key.
func rangeQuery(entity string, keys store.Range, limit int) query {
	from := docID{Entity: entity, Key: keys.From}
	to := docID{Entity: entity, Key: keys.To}
	return query{
		index:  byID,
		filter: bson.M{"_id.e": entity, "_id": between(from, to)},
		sort:   "_id",
		limit:  limit,
	}
}

// idFilter repeats the entities, because a router does not find the shard key in a list of ids.
func idFilter(ids []docID) bson.M {
	entities := make([]string, len(ids))
	for i, id := range ids {
		entities[i] = id.Entity
	}
	return bson.M{"_id": bson.M{"$in": ids}, "_id.e": bson.M{"$in": slices.Compact(entities)}}
}

// eachEncoded calls visit with the BSON of each document of q, and buffers at most one reply of the server.
func (s *Store) eachEncoded(ctx context.Context, q query, visit func(bson.Raw) error) error {
	command := bson.D{
		{Key: "find", Value: s.records.Name()},
		{Key: "collectionUUID", Value: s.identity.Load().uuid},
		{Key: "filter", Value: q.filter},
		{Key: "hint", Value: q.index},
		{Key: "batchSize", Value: math.MaxInt32},
	}
	if q.partial {
		command = append(command, bson.E{Key: "allowPartialResults", Value: true})
	}
	if q.limit > 0 {
		command = append(command, bson.E{Key: "limit", Value: q.limit})
	}
	switch {
	case q.order != nil:
		command = append(command, bson.E{Key: "sort", Value: q.order})
	case q.reverse:
		command = append(command, bson.E{Key: "sort", Value: bson.M{q.sort: -1}})
	case q.sort != "":
		command = append(command, bson.E{Key: "sort", Value: bson.M{q.sort: 1}})
	}
	if q.only != nil {
		command = append(command, bson.E{Key: "projection", Value: q.only})
	} else if q.brief {
		command = append(command, bson.E{Key: "projection", Value: bson.M{"d": 0}})
	}
	cursor, err := s.db.RunCommandCursor(ctx, command)
	if err != nil {
		return err
	}
	defer func() { _ = cursor.Close(ctx) }()
	for cursor.Next(ctx) {
		needs, _ := cursor.Current.Lookup("z").AsInt64OK() // document.Needs
		if err := cmp.Or(ctx.Err(), checkVersion(needs)); err != nil {
			return err
		}
		if err := visit(cursor.Current); err != nil {
			return err
		}
	}
	return cursor.Err()
}

// each calls visit with the decoded documents of q.
func (s *Store) each(ctx context.Context, q query, visit func(*document) error) error {
	return s.eachEncoded(ctx, q, func(encoded bson.Raw) error {
		d := new(document)
		if err := bson.Unmarshal(encoded, d); err != nil {
			return err
		}
		incomplete := (d.Type == typeMessage && d.Message == nil) || (d.Type == typeGarbage && d.Garbage == nil)
		if incomplete {
			return damaged(d.ID)
		}
		return visit(d)
	})
}

func damaged(id docID) error {
	return fmt.Errorf("the document %q is damaged or missing; restore a backup", id)
}

func (s *Store) list(ctx context.Context, q query) (docs []*document, err error) {
	err = s.each(ctx, q, func(d *document) error {
		docs = append(docs, d)
		return nil
	})
	return docs, err
}

// first returns nil if q matches nothing.
func (s *Store) first(ctx context.Context, q query) (*document, error) {
	q.limit = 1
	docs, err := s.list(ctx, q)
	if len(docs) == 0 {
		return nil, err
	}
	return docs[0], err
}

// fetch returns those of the documents that exist.
func (s *Store) fetch(ctx context.Context, ids []docID) (map[docID]*document, error) {
	if s.health.Load().isPartial() {
		slow := time.AfterFunc(stuckAfter, func() { s.suspect(ids) })
		defer slow.Stop()
	}
	docs := make(map[docID]*document, len(ids))
	for chunk := range slices.Chunk(ids, maxIDs) {
		err := s.each(ctx, query{index: byID, filter: idFilter(chunk)}, func(d *document) error {
			docs[d.ID] = d
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return docs, nil
}

// loadParts sets the Bytes of all blobs. It must read the snapshot that docs are from.
func (s *Store) loadParts(ctx context.Context, docs ...*document) error {
	var ids []docID
	for _, d := range docs {
		ids = append(ids, d.parts(nil)...)
	}
	parts, err := s.fetch(ctx, ids)
	if err != nil {
		return err
	}
	for _, d := range docs {
		for _, b := range d.blobs() {
			for _, id := range d.parts(b) {
				if parts[id] == nil {
					return damaged(id)
				}
				b.Bytes = append(b.Bytes, parts[id].Data.Bytes...)
			}
			b.Size = 0
		}
	}
	return nil
}
