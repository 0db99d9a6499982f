package mongodb

import (
	"context"
	"slices"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/meshnode/meshnode/entity/store"
)

// rowsPerQuery bounds what a page reads beyond store.PageBytes.
const rowsPerQuery = 512

// Load implements store.Store. Across shards, values are of the same instant only if all reads are of type ReadEntity.
func (s *Store) Load(ctx context.Context, reads []store.Read) (values []store.Value, err error) {
	ids := make([]docID, len(reads))
	severalStates := len(reads) > 1
	for i, r := range reads {
		if err := s.CheckShard(r.Entity); err != nil {
			return nil, err
		}
		if r.Type != store.ReadEntity {
			severalStates = false
		}
		switch r.Type {
		case store.ReadResult:
			ids[i] = idOf(r.Entity, typeResult, r.ID)
		case store.ReadMessage:
			ids[i] = idOf(r.Entity, typeMessage, r.ID)
		default:
			ids[i] = headID(r.Entity)
		}
	}

	load := func(ctx context.Context) (err error) {
		values, err = s.load(ctx, reads, ids)
		return err
	}
	err = s.callBatch(ctx, func(ctx context.Context) error {
		if severalStates && s.identity.Load().sharded {
			return s.snapshot(ctx, ids, load)
		}
		return s.transact(ctx, load)
	})
	if err != nil {
		return nil, err
	}
	for i := 1; i < len(values); i++ {
		values[i].SameInstant = severalStates || !s.identity.Load().sharded
	}
	return values, nil
}

func (s *Store) load(ctx context.Context, reads []store.Read, ids []docID) ([]store.Value, error) {
	docs, err := s.fetch(ctx, ids)
	if err != nil {
		return nil, err
	}
	now, err := s.now()
	if err != nil {
		return nil, err
	}

	values := make([]store.Value, len(reads))
	for i := range reads {
		r := &reads[i]
		d := docs[ids[i]]
		anyTarget := r.Type == store.ReadMessage && r.Entity == (store.EntityID{})
		if anyTarget {
			filter := bson.M{"_id.k": ids[i].Key, "m.class": exists(), "x": unexpired(now)}
			d, err = s.first(ctx, query{index: byMessage, filter: filter})
			if err != nil {
				return nil, err
			}
		}

		values[i], err = s.value(ctx, r, d, now)
		if err != nil {
			return nil, err
		}
	}
	return values, nil
}

func unexpired(now int64) bson.M { return bson.M{"$not": bson.M{"$lte": now}} }

// value answers r from its document, which may be nil. It copies the bytes, because several reads may share d.
func (s *Store) value(ctx context.Context, r *store.Read, d *document, now int64) (v store.Value, err error) {
	v.Now = timeOf(now)
	if r.Type == store.ReadEntity || r.Type == store.ReadRows {
		v.Record.Entity = r.Entity
	}
	if !d.live(now) {
		return v, nil
	}

	v.Record.Version = store.Version(d.Version)
	if r.Type == store.ReadRows {
		v.Rows, err = s.rows(ctx, d, r.Rows)
		return v, err
	}
	if r.Type == store.ReadEntity && v.Record.Version == r.Known {
		return v, nil
	}

	for _, b := range d.blobs() {
		b.Bytes = slices.Clone(b.Bytes)
	}
	err = s.loadParts(ctx, d)
	switch d.Type {
	case typeResult:
		v.Result = d.result()
	case typeMessage:
		v.Message = new(d.message())
	default:
		v.Record = d.record()
	}
	return v, err
}

// rows returns a page of the rows of the entity with this head.
func (s *Store) rows(ctx context.Context, head *document, q store.RowQuery) (rows []store.Row, err error) {
	if head.Incarnation == 0 {
		return nil, nil
	}

	var page []*document
	size := 0
	unread := store.Range{From: head.rowID(q.From).Key, To: head.rowID(q.To).Key}
	for unread.From < unread.To && len(page) < q.Limit && size < store.PageBytes {
		next := rangeQuery(head.ID.Entity, unread, min(q.Limit-len(page), rowsPerQuery))
		next.reverse = q.Reverse
		docs, err := s.list(ctx, next)
		if err != nil {
			return nil, err
		}

		for _, d := range docs {
			if size >= store.PageBytes {
				break
			}
			page = append(page, d)
			size += len(d.row().Key) + d.Data.len()
			if q.Reverse {
				unread.To = d.ID.Key
			} else {
				unread.From = d.ID.Key + "\x00"
			}
		}
		if len(docs) < next.limit {
			break
		}
	}

	err = s.loadParts(ctx, page...)
	for _, d := range page {
		rows = append(rows, d.row())
	}
	return rows, err
}
