package postgres

import (
	"context"
	"math"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

const (
	// maxPutBytes limits the states of a call of commit_puts, which copies them several times.
	maxPutBytes = 512 << 10
	// putsPause is the number of rounds that skip commit_puts after it has declined one, since the cause often lasts.
	putsPause = 32
)

// isPlainPut reports whether t only replaces the states of existing entities, and records results.
func isPlainPut(t *store.Txn) bool {
	if len(t.Changes) == 0 || len(t.Changes[0].Results) == 0 || usesMessages(t) {
		return false
	}
	for i := range t.Changes {
		c := &t.Changes[i]
		if c.Op != store.Put || c.Version == 0 || usesRows(c) {
			return false
		}
	}
	return true
}

// putBatch holds the arguments of commit_puts. The fields of each record are those of its type in migrations/3.sql.
type putBatch struct {
	puts    array // of put
	results array // of logged_result
	log     logBudget
	// earliest and latest bound the expiries of the results, in Unix microseconds.
	earliest int64
	latest   int64
}

// add encodes a transaction. It returns false if that needs commit_batch, and then the batch is useless.
func (b *putBatch) add(t *store.Txn) bool {
	if !isPlainPut(t) {
		return false
	}
	for i := range t.Changes {
		c := &t.Changes[i]
		allLogged := len(b.log.admit(c)) == len(c.Results)
		if !allLogged || len(b.puts)+len(c.State) > maxPutBytes {
			return false
		}

		b.puts.record().
			int(int64(c.Version)).
			int(int64(c.Schema)).
			string(c.Entity.Kind).
			string(c.Entity.Key).
			bytes(c.State).
			bytes(c.Meta).
			entries(c.Indexes).
			receipts(c.Results)
		for _, r := range c.Results {
			expires := r.Expires.UnixMicro()
			b.earliest = min(b.earliest, expires)
			b.latest = max(b.latest, expires)
			b.results.record().int(expires).string(c.Entity.Kind).string(c.Entity.Key).string(r.Call).bytes(r.Value)
		}
	}
	return true
}

// commitPuts tries a shortcut for the most common kind of round. Much of the cost of commit_batch lies in starting its
// statements. It returns the zero time if it has applied nothing.
func (s *Store) commitPuts(
	ctx context.Context, txns []store.Txn, round []int, outcomes []store.Outcome,
) (time.Time, error) {
	paused := s.skipPuts.Add(-1) >= 0
	if paused || len(round) == 0 {
		return time.Time{}, nil
	}

	b := putBatch{earliest: math.MaxInt64}
	for _, i := range round {
		if !b.add(&txns[i]) {
			return time.Time{}, nil
		}
	}

	var now time.Time
	var wal []byte
	a := newArgs().int(b.earliest).int(b.latest).arrays(b.puts, b.results).bool(s.failover.hasPositions()).out(2)
	err := s.call(ctx, "CALL", "commit_puts", a, scanRow(&wal, (*micros)(&now)))
	if err != nil || now.IsZero() {
		s.skipPuts.Store(putsPause)
		return time.Time{}, err
	}

	s.failover.acknowledge(wal)
	for _, i := range round {
		outcomes[i] = store.Outcome{Version: store.Version(now.UnixMicro()), Now: now}
	}
	return now, nil
}
