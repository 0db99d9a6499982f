package postgres

import (
	"context"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/store"
)

// maxBytes limits the payload of a round of Commit and of a Claim. PostgreSQL's limit is 1 GiB.
const maxBytes = 64 << 20

// Commit implements store.Store. It takes one round trip, unless txns exceeds 64 MiB, or one of its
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
	var b batch
	for n, i := range round {
		b.add(int64(n+1), &txns[i])
	}
	a := newArgs().int(int64(len(round))).bool(b.hasPuts).
		arrays(b.names, b.changes, b.results, b.updates, b.removals, b.sends).out(4)
	var (
		now        micros
		minVersion uint64
		applied    []bool
		skipped    []int64
	)
	if err := s.call(ctx, "CALL", "commit_batch", a, scanRow(&now, &minVersion, &applied, &skipped)); err != nil {
		return time.Time{}, err
	}
	if len(applied) != len(round) {
		return time.Time{}, fmt.Errorf("postgres: %d outcomes for %d transactions", len(applied), len(round))
	}
	for n, i := range round {
		o := &outcomes[i]
		o.Now = time.Time(now)
		switch changes := txns[i].Changes; {
		case !applied[n]:
			o.Err = store.ErrConflict
		case len(changes) == 0:
		case changes[0].Op == store.Put:
			o.Version = max(store.Version(minVersion), changes[0].Version+1)
		case changes[0].Op == store.Check:
			o.Version = changes[0].Version
		}
	}
	for _, n := range skipped {
		if n >= 1 && n <= int64(len(round)) {
			outcomes[round[n-1]].Skipped++
		}
	}
	return time.Time(now), nil
}

// batch holds the arguments of commit_batch. The fields of each record are those of its type in
// writes.sql.
type batch struct {
	hasPuts bool
	names   array // the names to lock; a collision only causes a wait

	changes, results, updates, removals, sends array
}

func (b *batch) add(txn int64, t *store.Txn) {
	for i := range t.Changes {
		b.addChange(txn, &t.Changes[i], len(t.Updates)+len(t.Remove)+len(t.Send) > 0)
	}
	for i := range t.Updates {
		u := &t.Updates[i]
		b.names.string(u.ID)
		b.updates.record().int(txn).int(int64(u.Seq)).int(int64(u.From)).int(int64(u.To)).int(u.Delay.Microseconds()).
			int(int64(u.Crashes)).int(int64(u.Code)).bool(u.Claimed).string(u.ID).string(u.Error).bytes(u.Reply)
	}
	for _, id := range t.Remove {
		b.names.string(id.ID)
		b.removals.record().int(txn).string(id.ID)
	}
	for i := range t.Send {
		m := &t.Send[i]
		b.names.string(m.ID)
		if m.Ordered || m.Timer != "" {
			b.names.string(m.Target.Kind + m.Target.Key)
		}
		b.sends.record().int(txn).time(m.Due).int(m.Delay.Microseconds()).bool(m.Ordered).string(m.ID).
			string(m.Target.Kind).string(m.Target.Key).string(m.Method).string(m.Timer).bytes(m.Header).bytes(m.Body)
	}
}

// addChange encodes c and its results. Unless the transaction only reads, it requests a lock on the
// entity's row, and also on its name if it has no row or is being deleted.
func (b *batch) addChange(txn int64, c *store.Change, writesMessages bool) {
	kind, key := c.Entity.Kind, c.Entity.Key
	lock := writesMessages || c.Op != store.Check || len(c.Results) > 0
	if lock && (c.Version == 0 || c.Op == store.Delete) {
		b.names.string(kind + key)
	}
	b.hasPuts = b.hasPuts || c.Op == store.Put
	b.changes.record().int(txn).int(int64(c.Version)).int(int64(c.Op)).int(int64(c.Schema)).bool(lock).
		string(kind).string(key).bytes(c.State)
	for i := range c.Results {
		r := &c.Results[i]
		b.results.record().int(txn).int(r.Expires.UnixMicro()).string(kind).string(key).string(r.Call).bytes(r.Value)
	}
}
