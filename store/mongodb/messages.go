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

// earliest selects the pending messages that are not blocked, in the order of their next attempts.
func earliest(limit int) query {
	// Without a bound on the index's key, the server logs a warning for each query.
	filter := bson.M{"m.class": unblocked(), "m.next": bson.M{"$gte": int64(math.MinInt64)}}
	return query{index: byAttempt, filter: filter, sort: "m.next", limit: limit, brief: true}
}

// Claim implements store.Store. It skips locked messages, and returns fewer than limit if they exceed 4 MiB.
//
// It finds its candidates outside a transaction, so that idle polling writes nothing. A stale answer only delays them.
func (s *Store) Claim(ctx context.Context, r store.ClaimRequest) (claims store.Claims, err error) {
	limit, lease := r.Limit, r.Lease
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
			if err != nil {
				return err
			}
			for _, d := range docs {
				claimed[d.ID] = true
				claims.Messages = append(claims.Messages, d.message())
			}
			return nil
		})

		for _, d := range candidates {
			if !claimed[d.ID] {
				claims.Next = timeOf(d.Message.Next)
				break
			}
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
		if size >= maxBytes {
			break
		}
		d := found[id]
		deliverable := d != nil && d.Message.Next <= now && d.Message.Class < classOf(store.Pending, roleBlocked)
		if !deliverable {
			continue
		}
		d.Message.Attempts++
		docs = append(docs, d)
		leased = append(leased, id)
		size += d.Data.len() + d.Meta.len()
	}

	update := bson.M{
		"$set": bson.M{"m.claimed": true, "m.next": now + lease.Microseconds()},
		"$inc": bson.M{"m.attempts": 1},
	}
	for chunk := range slices.Chunk(leased, maxIDs) {
		_, err := s.records.UpdateMany(ctx, idFilter(chunk), update, options.UpdateMany().SetHint(byID))
		if err != nil {
			return nil, err
		}
	}
	return docs, s.loadParts(ctx, docs...)
}

func messageQuery(q store.MessageQuery, now int64) query {
	index := bySeq
	filter := bson.M{
		"m.class": classes(q.Status, q.Timers),
		"m.seq":   bson.M{"$gt": int64(min(q.After, math.MaxInt64))},
		"x":       unexpired(now),
	}
	if q.Target != nil {
		index = byTarget
		filter["_id.e"] = headID(*q.Target).Entity
	}
	return query{index: index, filter: filter, sort: "m.seq", limit: q.Limit}
}

// Messages implements store.Store.
func (s *Store) Messages(ctx context.Context, q store.MessageQuery) ([]store.Message, error) {
	if q.Limit <= 0 {
		return nil, limitError(q.Limit)
	}
	allTargets := q.Target == nil
	return view(ctx, s, allTargets, func(ctx context.Context, now int64) (page []store.Message, err error) {
		selection := messageQuery(q, now)
		selection.brief = true
		docs, err := s.list(ctx, selection)
		if err != nil {
			return nil, err
		}

		// Other targets may share the last Seq of a full page. The next page would skip those, so this one gets all.
		if allTargets && len(docs) == q.Limit {
			last := docs[len(docs)-1].Message.Seq
			selection.filter["m.seq"] = last
			selection.limit = 0
			ties, err := s.list(ctx, selection)
			if err != nil {
				return nil, err
			}
			docs = slices.DeleteFunc(docs, func(d *document) bool { return d.Message.Seq == last })
			docs = append(docs, ties...)
		}

		for _, d := range docs {
			d.Message.Reply = blob{} // A listing has neither bodies nor replies.
			if err := s.loadParts(ctx, d); err != nil {
				return nil, err
			}
			page = append(page, d.message())
		}
		return page, nil
	})
}

// Backlog implements store.Store.
func (s *Store) Backlog(ctx context.Context) (store.Backlog, error) {
	return view(ctx, s, true, func(ctx context.Context, now int64) (store.Backlog, error) {
		oldest, err := s.first(ctx, earliest(1))

		// count does nothing after the first error, which it leaves in err.
		count := func(index string, filter bson.M) int {
			if err != nil {
				return 0
			}
			var n int64
			n, err = s.records.CountDocuments(ctx, filter, options.Count().SetHint(index).SetLimit(store.MaxBacklog))
			return int(n)
		}

		b := store.Backlog{Now: timeOf(now)}
		b.Dead = count(bySeq, bson.M{"m.class": classes(store.Dead, false)})
		if oldest == nil {
			return b, err // Only an unblocked message can block others, so none is pending at all.
		}
		b.Blocked = count(bySeq, bson.M{"m.class": classOf(store.Pending, roleBlocked)})
		b.Scheduled = count(byAttempt, bson.M{"m.class": unblocked(), "m.next": bson.M{"$gt": now}})
		if oldest.Message.Next <= now {
			b.Oldest = timeOf(oldest.Message.Next)
			b.Due = count(byAttempt, bson.M{"m.class": unblocked(), "m.next": bson.M{"$lte": now}})
		}
		return b, err
	})
}
