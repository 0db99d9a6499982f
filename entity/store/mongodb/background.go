package mongodb

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/meshnode/meshnode/entity/store/internal/clock"
	"github.com/meshnode/meshnode/internal/base/pause"
)

const (
	// pruneDelay is how long it takes until no node derives its time from a reading that precedes a given one.
	pruneDelay = maxReadingAge + 2*clock.Window
	// A step of pruning deletes up to pruneStep expired documents, and as many rows from up to pruneRanges ranges.
	pruneStep   = 1000
	pruneRanges = 50
	// maxPruneConflicts is how often a node meets another before it leaves the rest to the others.
	maxPruneConflicts = 3
	// abandonedAfter is how long a transaction may have waited for its node before other nodes abort it.
	abandonedAfter = 5 * time.Second
)

// repeat calls f until the store is closed. It logs the first failure of a series, once the store has been found.
func (s *Store) repeat(interval, timeout time.Duration, task string, f func(context.Context) error) {
	s.workers.Go(func() {
		failing := false
		for pause.Sleep(s.closed, interval) {
			ctx, cancel := context.WithTimeout(s.closed, timeout)
			err := f(ctx)
			cancel()

			inUse := s.reading.Load() != nil && s.closed.Err() == nil
			if err != nil && inUse && !failing {
				s.log.Warn().Err(err).Str("task", task).Msg("a background task has failed in MongoDB")
			}
			failing = err != nil
		}
	})
}

// pruner deletes expired documents. A TTL index would follow the jumps of the servers' clocks.
//
// Invariant: it deletes only what had expired at a time that was confirmed pruneDelay ago. So a node that
// misses a result knows that it has expired, and rejects a duplicate, even just after an Advance.
type pruner struct {
	store *Store
	marks []mark // oldest first
}

// mark says that store time had been confirmed by an instant of the node's clock.
type mark struct {
	confirmed int64
	at        time.Time
}

func (p *pruner) run(ctx context.Context) error {
	if r := p.store.reading.Load(); r != nil && !p.store.readOnly.Load() {
		known := r.Confirmed - p.store.skip.Load().at(r.Confirmed)
		p.marks = append(p.marks, mark{confirmed: known, at: time.Now()})
	}

	var cutoff int64
	for len(p.marks) > 0 && time.Since(p.marks[0].at) > pruneDelay {
		cutoff = p.marks[0].confirmed
		p.marks = p.marks[1:]
	}
	if cutoff == 0 {
		return nil
	}
	return p.store.call(ctx, func(ctx context.Context) error { return p.store.prune(ctx, cutoff) })
}

// prune deletes the documents that expired before cutoff. If it meets another node, it continues at a random later
// expiry, so that the nodes share a backlog.
func (s *Store) prune(ctx context.Context, cutoff int64) error {
	began := time.Now()
	var from int64
	conflicts := 0
	for conflicts < maxPruneConflicts && time.Since(began) < pruneDelay {
		// Look outside a transaction first, because even an empty one would write.
		expired := query{index: byExpiry, filter: bson.M{"x": between(from, cutoff)}, sort: "x", limit: pruneStep}
		oldest, err := s.first(ctx, expired)
		if err != nil || oldest == nil {
			return err
		}

		err = s.transact(ctx, func(ctx context.Context) error { return s.deleteExpired(ctx, expired) })
		if errors.Is(err, errLocked) {
			from = oldest.Expires + random(cutoff-oldest.Expires)
			conflicts++
		} else if err != nil {
			return err
		}
	}
	return nil
}

// deleteExpired is one step of pruning. It keeps a range of garbage until all its rows are deleted.
func (s *Store) deleteExpired(ctx context.Context, expired query) error {
	docs, err := s.list(ctx, expired)
	if err != nil {
		return err
	}

	w := newWorkset()
	remove := func(docs ...*document) {
		for _, d := range docs {
			w.add(d)
			w.remove(d.ID)
		}
	}

	// Each range takes a query, so even an empty one uses some of the budget.
	const minRangeCost = pruneStep / pruneRanges
	rowBudget := pruneStep
	for _, d := range docs {
		if d.Type != typeGarbage {
			remove(d)
			continue
		}
		if rowBudget <= 0 {
			continue
		}

		rows, err := s.list(ctx, rangeQuery(d.ID.Entity, *d.Garbage, rowBudget))
		if err != nil {
			return err
		}
		remove(rows...)
		if emptied := len(rows) < rowBudget; emptied {
			remove(d)
		}
		rowBudget -= max(len(rows), minRangeCost)
	}
	return w.flush(ctx, s)
}

// abortAbandoned frees the locks of this store's nodes, or their routers, that died or froze in a transaction. The
// server would keep them for transactionLifetimeLimitSeconds. It does not abort a prepared transaction, which needs no
// node.
func (s *Store) abortAbandoned(ctx context.Context) error {
	if !s.contended.Swap(false) {
		return nil
	}
	var sessions []bson.Raw
	cursor, err := s.admin.Aggregate(ctx, bson.A{
		// A shard sees only its router as the user.
		bson.M{"$currentOp": bson.M{"allUsers": s.identity.Load().sharded}},
		bson.M{"$match": bson.M{
			"appName":                        appPrefix + s.db.Name(),
			"transaction":                    exists(),
			"transaction.timePreparedMicros": nil,
		}},
		// A large commit is idle on one shard while another works on it.
		bson.M{"$group": bson.M{
			"_id": bson.D{
				{Key: "id", Value: "$lsid.id"},
				{Key: "txn", Value: "$transaction.parameters.txnNumber"},
			},
			"active": bson.M{"$max": "$active"},
			"idle":   bson.M{"$min": "$transaction.timeInactiveMicros"},
		}},
		bson.M{"$match": bson.M{"active": false, "idle": bson.M{"$gt": abandonedAfter.Microseconds()}}},
		bson.M{"$project": bson.M{"_id": 0, "id": "$_id.id"}},
	})
	if err == nil {
		err = cursor.All(ctx, &sessions)
	}
	if err == nil && len(sessions) > 0 { // An empty list would kill all sessions.
		err = s.admin.RunCommand(ctx, bson.M{"killSessions": sessions}).Err()
	}
	if hasCode(err, codeUnauthorized) {
		return fmt.Errorf("grant the privilege inprog, or lower transactionLifetimeLimitSeconds: %w", err)
	}
	return err
}
