package postgres

import (
	"context"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/store"
)

// maxBytes limits the payload of a round of Commit and of a Claim. PostgreSQL's limit is 1 GiB.
const maxBytes = 64 << 20

// Verdicts of commit_batch.
const verdictApplied, verdictBusy = 0, 2

// Commit implements store.Store. It usually takes one round trip, unless txns exceeds 64 MiB, or one of its
// transactions writes an entity or message that another one uses.
func (s *Store) Commit(ctx context.Context, txns []store.Txn) ([]store.Outcome, error) {
	outcomes := make([]store.Outcome, len(txns))
	for i := range txns {
		outcomes[i].Err = txns[i].Validate()
	}
	var now time.Time
	for _, round := range splitRounds(txns, outcomes) {
		var err error
		if now, err = s.commitRound(ctx, txns, round, outcomes); err != nil {
			return nil, err
		}
	}
	for i := range outcomes {
		if outcomes[i].Now.IsZero() {
			outcomes[i].Now = now
		}
	}
	return outcomes, nil
}

// resource is what a transaction reads or writes: a message, the timers of an entity, or else an
// entity's state and results.
type resource struct {
	entity  store.EntityID
	timers  bool
	message string
}

// resources calls use for each resource of t. Adding a timer counts as a read, because it commutes
// with adding others.
func resources(t *store.Txn, use func(r resource, write bool)) {
	for i := range t.Changes {
		c := &t.Changes[i]
		use(resource{entity: c.Entity}, c.Op != store.Check || len(c.Results) > 0)
		if c.Op == store.Delete {
			use(resource{entity: c.Entity, timers: true}, true)
		}
	}
	for i := range t.Updates {
		use(resource{message: t.Updates[i].ID}, true)
	}
	for _, id := range t.Remove {
		use(resource{message: id.ID}, true)
	}
	for i := range t.Send {
		use(resource{message: t.Send[i].ID}, true)
		if t.Send[i].Timer != "" {
			use(resource{entity: t.Send[i].Target, timers: true}, false)
		}
	}
}

// splitRounds groups the indexes of the valid transactions into at least one round. If two use a
// resource and either writes it, the later one is in a later round. The server can therefore check
// all preconditions of a round before it applies any of it.
func splitRounds(txns []store.Txn, outcomes []store.Outcome) [][]int {
	type firstFree struct{ read, write int } // the earliest rounds for the next use
	free := make(map[resource]firstFree, len(txns))
	rounds, sizes := [][]int{nil}, []int{0}
	for i := range txns {
		if outcomes[i].Err != nil {
			continue
		}
		n, size := 0, txns[i].Size()
		resources(&txns[i], func(r resource, write bool) {
			if f := free[r]; write {
				n = max(n, f.write)
			} else {
				n = max(n, f.read)
			}
		})
		for n < len(rounds) && sizes[n]+size > maxBytes {
			n++
		}
		if n == len(rounds) {
			rounds, sizes = append(rounds, nil), append(sizes, 0)
		}
		rounds[n], sizes[n] = append(rounds[n], i), sizes[n]+size
		resources(&txns[i], func(r resource, write bool) {
			f := free[r]
			if f.write = max(f.write, n+1); write {
				f.read = n + 1
			}
			free[r] = f
		})
	}
	return rounds
}

// commitRound commits the transactions whose indexes are in round, and sets their outcomes.
func (s *Store) commitRound(ctx context.Context, txns []store.Txn, round []int, outcomes []store.Outcome) (time.Time, error) {
	if now, err := s.commitPuts(ctx, txns, round, outcomes); err != nil || !now.IsZero() {
		return now, err
	}
	b := batch{payload: []byte{}} // nil would be NULL
	for _, i := range round {
		b.add(&txns[i])
	}
	var (
		now               micros
		version           uint64
		verdicts, skipped []int32
		wal               []byte
	)
	if err := s.call(ctx, "CALL", "commit_batch", b.args(s.failover.hasPositions()), scanRow(&wal, &now, &version, &verdicts, &skipped)); err != nil {
		return time.Time{}, err
	}
	s.failover.acknowledge(wal)
	if len(verdicts) != len(round) {
		return time.Time{}, fmt.Errorf("postgres: %d outcomes for %d transactions", len(verdicts), len(round))
	}
	for n, i := range round {
		o := &outcomes[i]
		o.Now = time.Time(now)
		switch changes, least := txns[i].Changes, minVersion(&txns[i]); {
		case verdicts[n] == verdictBusy && !b.wait:
			o.Err = store.ErrBusy
		case verdicts[n] != verdictApplied: // after a wait, only an entity that did not exist then can be busy
			o.Err = store.ErrConflict
		case least != 0:
			o.Version = max(store.Version(version), least)
		case len(changes) > 0 && changes[0].Op != store.Delete:
			o.Version = changes[0].Version
		}
	}
	for _, n := range skipped {
		if n >= 1 && int(n) <= len(round) {
			outcomes[round[n-1]].Skipped++
		}
	}
	return time.Time(now), nil
}
