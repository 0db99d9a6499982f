package mongodb

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/meshnode/meshnode/entity/store"
)

// maxBytes is the payload at which a MongoDB transaction takes no more, since it must fit into the server's cache.
const maxBytes = 4 << 20

// request is a valid transaction, and the place for its outcome.
type request struct {
	*store.Txn
	outcome *store.Outcome
}

// Commit implements store.Store. A batch that replaces states and records results takes four round trips, to all its
// shards at once.
func (s *Store) Commit(ctx context.Context, txns []store.Txn) ([]store.Outcome, error) {
	outcomes := make([]store.Outcome, len(txns))
	err := s.callBatch(ctx, func(ctx context.Context) error {
		now, err := s.now()
		if err != nil {
			return err
		}

		var pending []request
		for i := range txns {
			outcomes[i] = store.Outcome{Err: txns[i].Validate(), Now: timeOf(now)}
			if outcomes[i].Err == nil {
				pending = append(pending, request{Txn: &txns[i], outcome: &outcomes[i]})
			}
		}

		groups := s.chunks.Load().group(pending)
		errs := make(chan error, len(groups))
		for _, group := range groups {
			go func() { errs <- s.commitAll(ctx, group) }()
		}
		for range groups {
			err = cmp.Or(err, <-errs)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return outcomes, nil
}

// commitAll commits the requests, and tries those again that have met a lock, unless they have NoWait.
func (s *Store) commitAll(ctx context.Context, pending []request) error {
	for attempt := 0; len(pending) > 0; attempt++ {
		if attempt > 0 && !backOff(ctx, attempt) {
			return errors.Join(errLocked, ctx.Err())
		}

		// Most locks are gone after one pause, which costs less than finding them.
		split := attempt > 0
		var err error
		pending, err = s.commitUnlocked(ctx, pending, split)
		if err != nil {
			return err
		}
	}
	return nil
}

// commitUnlocked returns the requests to try again. Unless split is set, one lock returns its whole batch.
func (s *Store) commitUnlocked(ctx context.Context, requests []request, split bool) (again []request, err error) {
	try := func(part []request) error {
		err := s.transact(ctx, func(ctx context.Context) error { return s.commitBatch(ctx, part) })
		if !split && errors.Is(err, errLocked) {
			again = append(again, part...)
			return nil
		}
		return err
	}

	for len(requests) > 0 {
		n := countFitting(requests)
		locked, err := isolate(requests[:n], try)
		if err != nil {
			return nil, err
		}
		for _, r := range locked {
			*r.outcome = store.Outcome{Err: store.ErrBusy, Now: r.outcome.Now}
			if !r.NoWait {
				again = append(again, r)
			}
		}
		requests = requests[n:]
	}
	return again, nil
}

// countFitting returns how many of the first requests one transaction takes. The last of them may exceed maxBytes.
func countFitting(requests []request) int {
	size := 0
	for i, r := range requests {
		if size >= maxBytes {
			return i
		}
		size += r.Size()
	}
	return len(requests)
}

// commitBatch is the body of one MongoDB transaction: it reads, applies the requests, and writes the difference.
func (s *Store) commitBatch(ctx context.Context, requests []request) error {
	b := batch{workset: newWorkset(), timers: map[string][]docID{}, stalled: map[string]bool{}}
	if err := b.read(ctx, s, namedIDs(requests)); err != nil {
		return err
	}
	if err := b.readRowsAndTimers(ctx, s, requests); err != nil {
		return err
	}

	// The time is taken after the reads, so that whatever was pruned before them has expired by now.
	now, err := s.now()
	if err != nil {
		return err
	}
	b.now = now

	for _, r := range requests {
		*r.outcome = b.apply(r.Txn)
	}
	b.expireHeads()

	if err := b.flush(ctx, s); err != nil {
		return err
	}
	for entity := range b.stalled {
		if err := s.unblockFirst(ctx, entity); err != nil {
			return err
		}
	}
	return nil
}

// unblockFirst unblocks the entity's blocked message with the lowest Seq.
func (s *Store) unblockFirst(ctx context.Context, entity string) error {
	filter := bson.M{"_id.e": entity, "m.class": classOf(store.Pending, roleBlocked)}
	update := bson.M{"$set": bson.M{"m.class": classOf(store.Pending, roleOrdered), "m.kind": kindOf(entity)}}
	opts := options.FindOneAndUpdate().
		SetHint(byTarget).
		SetSort(ascending("m.seq")).
		SetProjection(ascending("t")) // The document is not needed, so only its type comes back.
	return s.records.FindOneAndUpdate(ctx, filter, update, opts).Err()
}

// namedIDs returns the heads, results and messages that the requests name.
func namedIDs(requests []request) (ids []docID) {
	message := func(target store.EntityID, id string) {
		ids = append(ids, headID(target), idOf(target, typeMessage, id))
	}
	for _, r := range requests {
		for _, c := range r.Changes {
			ids = append(ids, headID(c.Entity))
			for _, result := range c.Results {
				ids = append(ids, idOf(c.Entity, typeResult, result.Call))
			}
		}
		for _, u := range r.Updates {
			message(u.Target, u.ID)
		}
		for _, m := range r.Remove {
			message(m.Target, m.ID)
		}
		for _, m := range r.Send {
			message(m.Target, m.ID)
		}
	}
	return ids
}

// readRowsAndTimers reads the rows that the requests write, and the timers of the entities that they delete.
func (b *batch) readRowsAndTimers(ctx context.Context, s *Store, requests []request) error {
	var rows []docID
	var deleted []string
	for _, r := range requests {
		for _, c := range r.Changes {
			id := headID(c.Entity)
			if c.Op == store.Delete {
				deleted = append(deleted, id.Entity)
				continue
			}
			head := b.docs[id]
			if head == nil || head.Incarnation == 0 {
				continue // The entity has no rows yet.
			}
			for _, row := range c.Rows {
				rows = append(rows, head.rowID(row.Key))
			}
		}
	}

	for entities := range slices.Chunk(deleted, maxIDs) {
		filter := bson.M{"_id.e": bson.M{"$in": entities}, "m.class": classes(0, true)}
		timers, err := s.list(ctx, query{index: byTarget, filter: filter})
		if err != nil {
			return err
		}
		for _, d := range timers {
			b.add(d)
			b.timers[d.ID.Entity] = append(b.timers[d.ID.Entity], d.ID)
		}
	}
	return b.read(ctx, s, rows)
}
