package postgres

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/meshnode/meshnode/store"
)

const (
	// maxPutBytes limits the states of a call of commit_puts, which copies them several times.
	maxPutBytes = 512 << 10
	// putsPause is the number of rounds that skip commit_puts after it has declined one, since the cause often lasts.
	putsPause = 32
)

// isPlainPut reports whether t only replaces the states of existing entities, and records results.
func isPlainPut(t *store.Txn) bool {
	if len(t.Changes) == 0 || len(t.Changes[0].Results) == 0 || len(t.Updates)+len(t.Remove)+len(t.Send) > 0 {
		return false
	}
	return !slices.ContainsFunc(t.Changes, func(c store.Change) bool {
		return c.Op != store.Put || c.Version == 0 || len(c.Rows)+len(c.Discard) > 0
	})
}

// commitPuts tries a shortcut for the most common kind of round. Much of the cost of commit_batch lies in starting its
// statements. It returns the zero time if it has applied nothing.
func (s *Store) commitPuts(ctx context.Context, txns []store.Txn, round []int, outcomes []store.Outcome) (time.Time, error) {
	if s.skipPuts.Add(-1) >= 0 || len(round) == 0 {
		return time.Time{}, nil
	}
	var puts, results array
	var log logBudget
	earliest, latest := int64(math.MaxInt64), int64(0)
	for _, i := range round {
		if !isPlainPut(&txns[i]) {
			return time.Time{}, nil
		}
		for j := range txns[i].Changes {
			c := &txns[i].Changes[j]
			if len(log.admit(c)) < len(c.Results) || len(puts)+len(c.State) > maxPutBytes {
				return time.Time{}, nil
			}
			kind, key := c.Entity.Kind, c.Entity.Key
			puts.record().int(int64(c.Version)).int(int64(c.Schema)).string(kind).string(key).bytes(c.State).bytes(c.Meta).
				entries(c.Indexes).receipts(c.Results)
			for _, r := range c.Results {
				expires := r.Expires.UnixMicro()
				earliest, latest = min(earliest, expires), max(latest, expires)
				results.record().int(expires).string(kind).string(key).string(r.Call).bytes(r.Value)
			}
		}
	}
	var now time.Time
	var wal []byte
	a := newArgs().int(earliest).int(latest).arrays(puts, results).bool(s.failover.hasPositions()).out(2)
	if err := s.call(ctx, "CALL", "commit_puts", a, scanRow(&wal, (*micros)(&now))); err != nil || now.IsZero() {
		s.skipPuts.Store(putsPause)
		return time.Time{}, err
	}
	s.failover.acknowledge(wal)
	for _, i := range round {
		outcomes[i] = store.Outcome{Version: store.Version(now.UnixMicro()), Now: now}
	}
	return now, nil
}
