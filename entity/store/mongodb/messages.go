package mongodb

import (
	"context"
	"math"
	"slices"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/internal/turns"
)

// Claim implements store.Store. It skips locked messages, and lowers r.MaxBytes to 4 MiB.
//
// It finds its candidates outside a transaction, so that idle polling writes nothing. A stale answer only delays them.
func (s *Store) Claim(ctx context.Context, r store.ClaimRequest) (claims store.Claims, err error) {
	r.Limit = min(max(r.Limit, 0), math.MaxInt32-1)
	if r.MaxBytes <= 0 || r.MaxBytes > maxBytes {
		r.MaxBytes = maxBytes
	}
	err = s.callBatch(ctx, func(ctx context.Context) error {
		now, err := s.now()
		if err != nil {
			return err
		}
		claims.Now = timeOf(now)
		var candidates []*document
		candidates, claims.Next, claims.Cursor, err = s.candidates(ctx, &r, now)
		if err != nil {
			return err
		}
		return s.claimAmong(ctx, candidates, r, &claims)
	})
	if err != nil {
		return store.Claims{}, err
	}
	return claims, nil
}

// claimAmong adds the candidates that it can lease to claims, and corrects its Next and Cursor for the others.
func (s *Store) claimAmong(ctx context.Context, candidates []*document, r store.ClaimRequest, claims *store.Claims) error {
	bytesLeft := r.MaxBytes
	claimed := map[docID]bool{}
	_, err := isolate(idsOf(candidates), func(ids []docID) error {
		if bytesLeft <= 0 || len(ids) == 0 {
			return nil
		}
		var docs []*document
		err := s.transact(ctx, func(ctx context.Context) (err error) {
			docs, err = s.claim(ctx, ids, claims.Now.UnixMicro(), r.Lease, bytesLeft)
			return err
		})
		if err != nil {
			return err
		}
		for _, d := range docs {
			m := d.message()
			claimed[d.ID] = true
			claims.Messages = append(claims.Messages, m)
			bytesLeft -= m.Size()
		}
		return nil
	})

	if bytesLeft <= 0 {
		last := claims.Messages[len(claims.Messages)-1]
		claims.Cursor = turns.After(last.Target.Kind)
	}
	for _, d := range candidates {
		at := timeOf(d.Message.Next)
		if !claimed[d.ID] && (claims.Next.IsZero() || at.Before(claims.Next)) {
			claims.Next = at
		}
	}
	return err
}

func idsOf(docs []*document) []docID {
	ids := make([]docID, len(docs))
	for i, d := range docs {
		ids[i] = d.ID
	}
	return ids
}

// claim leases those of the messages that are still deliverable, until they have maxSize bytes. It locks no heads,
// since it changes no precondition.
func (s *Store) claim(
	ctx context.Context, ids []docID, now int64, lease time.Duration, maxSize int,
) (docs []*document, err error) {
	found, err := s.fetch(ctx, ids)
	if err != nil {
		return nil, err
	}

	var leased []docID
	size := 0
	for _, id := range ids {
		if size >= maxSize {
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
		size += d.Data.len() + d.Meta.len() + d.Message.Reply.len()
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

		// countUpTo does nothing after the first error, which it leaves in err.
		countUpTo := func(limit int, index string, filter bson.M) int {
			if err != nil {
				return 0
			}
			var n int64
			n, err = s.records.CountDocuments(ctx, filter, options.Count().SetHint(index).SetLimit(int64(limit)))
			return int(n)
		}
		count := func(index string, filter bson.M) int { return countUpTo(store.MaxBacklog, index, filter) }

		b := store.Backlog{Now: timeOf(now)}
		b.Dead = count(bySeq, bson.M{"m.class": classes(store.Dead, false)})
		if oldest == nil {
			return b, err // Only an unblocked message can block others, so none is pending at all.
		}
		b.Blocked = count(bySeq, bson.M{"m.class": classOf(store.Pending, roleBlocked)})
		b.Scheduled = countUpTo(store.MaxScheduled, byAttempt, bson.M{"m.class": unblocked(), "m.next": bson.M{"$gt": now}})
		if oldest.Message.Next <= now {
			b.Oldest = timeOf(oldest.Message.Next)
			b.Due = count(byAttempt, bson.M{"m.class": unblocked(), "m.next": bson.M{"$lte": now}})
		}
		if b.Due == 0 || err != nil {
			return b, err
		}

		// The totals above include the kinds beyond store.MaxKinds, so they stay.
		var known store.Backlog
		known.Kinds, err = s.dueKinds(ctx, now)
		known.CountDue(func(k store.KindBacklog, limit int) int {
			return countUpTo(limit, byKind, bson.M{"m.class": unblocked(), "m.kind": encode(k.Kind), "m.next": bson.M{"$lte": now}})
		})
		b.Kinds = known.Kinds
		return b, err
	})
}
