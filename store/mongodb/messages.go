package mongodb

import (
	"context"
	"math"
	"slices"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/meshnode/meshnode/store"
)

func earliest(limit int) query {
	// Without a bound on the index's key, the server logs a warning for each query.
	filter := bson.M{"m.class": unblocked(), "m.next": bson.M{"$gte": int64(math.MinInt64)}}
	return query{index: byAttempt, filter: filter, sort: "m.next", limit: limit, brief: true}
}

// Claim implements store.Store. It skips locked messages, and returns fewer than limit if they exceed 4 MiB.
//
// It finds its candidates outside a transaction, so that idle polling writes nothing. A stale answer only delays them.
func (s *Store) Claim(ctx context.Context, limit int, lease time.Duration) (claims store.Claims, err error) {
	limit = min(max(limit, 0), math.MaxInt32-1)
	err = s.call(ctx, func(ctx context.Context) error {
		candidates, err := s.list(ctx, earliest(limit+1))
		if err != nil {
			return err
		}
		now, err := s.now()
		if err != nil {
			return err
		}
		var due []docID
		for _, d := range candidates {
			if len(due) < limit && d.Message.Next <= now {
				due = append(due, d.ID)
			}
		}
		claimed := map[docID]bool{}
		_, err = isolate(due, func(ids []docID) error {
			var docs []*document
			err := s.transact(ctx, func(ctx context.Context) (err error) {
				docs, err = s.claim(ctx, ids, now, lease)
				return err
			})
			for i := 0; i < len(docs) && err == nil; i++ {
				claimed[docs[i].ID], claims.Messages = true, append(claims.Messages, docs[i].message())
			}
			return err
		})
		if i := slices.IndexFunc(candidates, func(d *document) bool { return !claimed[d.ID] }); i >= 0 {
			claims.Next = timeOf(candidates[i].Message.Next)
		}
		claims.Now = timeOf(now)
		return err
	})
	if err != nil {
		return store.Claims{}, err
	}
	return claims, nil
}

// claim leases those of the messages that are still deliverable. It locks no heads, since it changes no precondition.
func (s *Store) claim(ctx context.Context, ids []docID, now int64, lease time.Duration) (docs []*document, err error) {
	found, err := s.fetch(ctx, ids)
	if err != nil {
		return nil, err
	}
	var leased []docID
	size := 0
	for _, id := range ids {
		if d := found[id]; d != nil && size < maxBytes && d.Message.Next <= now && d.Message.Class < classOf(store.Pending, roleBlocked) {
			d.Message.Attempts++
			docs, leased, size = append(docs, d), append(leased, id), size+d.Data.len()+d.Meta.len()
		}
	}
	update := bson.M{"$set": bson.M{"m.claimed": true, "m.next": now + lease.Microseconds()}, "$inc": bson.M{"m.attempts": 1}}
	for chunk := range slices.Chunk(leased, maxIDs) {
		if _, err := s.records.UpdateMany(ctx, idFilter(chunk), update, options.UpdateMany().SetHint(byID)); err != nil {
			return nil, err
		}
	}
	return docs, s.loadParts(ctx, docs...)
}

func messageQuery(q store.MessageQuery, now int64) query {
	index := bySeq
	filter := bson.M{"m.class": classes(q.Status, q.Timers), "m.seq": bson.M{"$gt": int64(min(q.After, math.MaxInt64))}, "x": unexpired(now)}
	if q.Target != nil {
		index, filter["_id.e"] = byTarget, headID(*q.Target).Entity
	}
	return query{index: index, filter: filter, sort: "m.seq", limit: q.Limit}
}

// Messages implements store.Store.
func (s *Store) Messages(ctx context.Context, q store.MessageQuery) ([]store.Message, error) {
	if q.Limit <= 0 {
		return nil, limitError(q.Limit)
	}
	return view(ctx, s, q.Target == nil, func(ctx context.Context, now int64) (page []store.Message, err error) {
		selection := messageQuery(q, now)
		selection.brief = true
		docs, err := s.list(ctx, selection)
		if err == nil && len(docs) == q.Limit && q.Target == nil { // other targets may share the last Seq
			var ties []*document
			last := docs[len(docs)-1].Message.Seq
			selection.filter["m.seq"], selection.limit = last, 0
			ties, err = s.list(ctx, selection)
			docs = append(slices.DeleteFunc(docs, func(d *document) bool { return d.Message.Seq == last }), ties...)
		}
		for i := 0; i < len(docs) && err == nil; i++ {
			docs[i].Message.Reply = blob{}
			err = s.loadParts(ctx, docs[i])
			page = append(page, docs[i].message())
		}
		return page, err
	})
}

// Backlog implements store.Store.
func (s *Store) Backlog(ctx context.Context) (store.Backlog, error) {
	return view(ctx, s, true, func(ctx context.Context, now int64) (store.Backlog, error) {
		oldest, err := s.first(ctx, earliest(1))
		count := func(index string, filter bson.M) int {
			var n int64
			if err == nil {
				n, err = s.records.CountDocuments(ctx, filter, options.Count().SetHint(index).SetLimit(store.MaxBacklog))
			}
			return int(n)
		}
		b := store.Backlog{Now: timeOf(now), Dead: count(bySeq, bson.M{"m.class": classes(store.Dead, false)})}
		if oldest == nil { // then none is blocked either
			return b, err
		}
		b.Blocked = count(bySeq, bson.M{"m.class": classOf(store.Pending, roleBlocked)})
		b.Scheduled = count(byAttempt, bson.M{"m.class": unblocked(), "m.next": bson.M{"$gt": now}})
		if oldest.Message.Next <= now {
			b.Oldest, b.Due = timeOf(oldest.Message.Next), count(byAttempt, bson.M{"m.class": unblocked(), "m.next": bson.M{"$lte": now}})
		}
		return b, err
	})
}
