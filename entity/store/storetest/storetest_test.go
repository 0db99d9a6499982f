package storetest

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

// In virtual time the clock stands still between waits, which real time does not test.
func TestMemoryInVirtualTime(t *testing.T) {
	for _, c := range testCases() {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { c.run(t, store.NewMemory()) })
		})
	}
}

// broken is a Memory with a bug in each method whose field is set.
type broken struct {
	*store.Memory
	commit func(s store.Store, txn store.Txn) store.Outcome
	claim  func(store.Store, store.ClaimRequest) (store.Claims, error)
	scan   func(q *store.ScanQuery)
	export func(ctx context.Context, s store.Store, yield func(store.Item) error) error
}

func (b broken) Export(ctx context.Context, q store.ExportQuery, yield func(store.Item) error) error {
	if b.export == nil {
		return b.Memory.Export(ctx, q, yield)
	}
	return b.export(ctx, b.Memory, yield)
}

// exportInTwoPasses takes the messages from a later snapshot than the other records.
func exportInTwoPasses(ctx context.Context, s store.Store, yield func(store.Item) error) (err error) {
	for _, messages := range []bool{false, true} {
		err = s.Export(ctx, store.ExportQuery{}, func(item store.Item) error {
			if (item.Message != nil) != messages {
				return nil
			}
			return yield(item)
		})
	}
	return err
}

func (b broken) Commit(ctx context.Context, txns []store.Txn) (outcomes []store.Outcome, err error) {
	if b.commit == nil {
		return b.Memory.Commit(ctx, txns)
	}
	for _, txn := range txns {
		outcomes = append(outcomes, b.commit(b.Memory, merge(txn)))
	}
	return outcomes, nil
}

func (b broken) Claim(ctx context.Context, r store.ClaimRequest) (store.Claims, error) {
	if b.claim == nil {
		return b.Memory.Claim(ctx, r)
	}
	return b.claim(b.Memory, r)
}

func (b broken) Scan(ctx context.Context, q store.ScanQuery) ([]store.Record, error) {
	if b.scan != nil {
		b.scan(&q)
	}
	return b.Memory.Scan(ctx, q)
}

func commitOne(s store.Store, txn store.Txn) store.Outcome {
	outcomes, _ := s.Commit(context.Background(), []store.Txn{txn})
	return outcomes[0]
}

// checkThenWrite checks the version of an entity without locking it.
func checkThenWrite(s store.Store, txn store.Txn) store.Outcome {
	c := &txn.Changes[0]
	if o := commitOne(s, change(c.Entity, c.Version, store.Check)); o.Err != nil {
		return o
	}
	time.Sleep(time.Millisecond)
	values, _ := s.Load(context.Background(), []store.Read{{Entity: c.Entity}})
	c.Version = values[0].Record.Version
	return commitOne(s, txn)
}

func sendDespiteConflict(s store.Store, txn store.Txn) store.Outcome {
	o := commitOne(s, txn)
	if o.Err != nil {
		commitOne(s, send(txn.Send...))
	}
	return o
}

func editMessages(edit func(*store.Message)) func(store.Store, store.Txn) store.Outcome {
	return func(s store.Store, txn store.Txn) store.Outcome {
		for i := range txn.Send {
			edit(&txn.Send[i])
		}
		return commitOne(s, txn)
	}
}

// checkWithoutLock applies a leading Check before the rest of its transaction.
func checkWithoutLock(s store.Store, txn store.Txn) store.Outcome {
	if c := txn.Changes[0]; c.Op == store.Check {
		if o := commitOne(s, txnOf(c)); o.Err != nil {
			return o
		}
		time.Sleep(time.Millisecond)
		txn.Changes = txn.Changes[1:]
	}
	return commitOne(s, txn)
}

func editChanges(edit func(*store.Change)) func(store.Store, store.Txn) store.Outcome {
	return func(s store.Store, txn store.Txn) store.Outcome {
		for i := range txn.Changes {
			edit(&txn.Changes[i])
		}
		return commitOne(s, txn)
	}
}

func discardInclusively(c *store.Change) {
	c.Discard = slices.Clone(c.Discard)
	for i := range c.Discard {
		c.Discard[i].To += "\x00"
	}
}

func dropEmptyEntries(c *store.Change) {
	c.Indexes = slices.DeleteFunc(slices.Clone(c.Indexes), func(e store.IndexEntry) bool { return e.Value == "" })
}

func ignoreRemove(s store.Store, txn store.Txn) store.Outcome {
	txn.Remove = nil
	return commitOne(s, txn)
}

func editClaims(edit func(*store.ClaimRequest)) broken {
	return broken{claim: func(s store.Store, r store.ClaimRequest) (store.Claims, error) {
		edit(&r)
		return s.Claim(context.Background(), r)
	}}
}

type failureCounter struct{ atomic.Int64 }

func (*failureCounter) Helper()                 {}
func (f *failureCounter) Errorf(string, ...any) { f.Add(1) }

func TestSuiteFindsBugs(t *testing.T) {
	unordered := editMessages(func(m *store.Message) { m.Ordered = false })
	for _, bug := range []struct {
		name, foundBy string
		store         broken
	}{
		{"LostUpdate", "ConcurrentIncrements", broken{commit: checkThenWrite}},
		{"NotAtomic", "ConflictChangesNothing", broken{commit: sendDespiteConflict}},
		{"NoResults", "ConcurrentDuplicates", broken{commit: editChanges(func(c *store.Change) { c.Results = nil })}},
		{"UnlockedCheck", "WriteSkew", broken{commit: checkWithoutLock}},
		{"NoDiscard", "Discard", broken{commit: editChanges(func(c *store.Change) { c.Discard = nil })}},
		{"InclusiveDiscard", "MatchesReference", broken{commit: editChanges(discardInclusively)}},
		{"NoEmptyEntries", "IndexCoverage", broken{commit: editChanges(dropEmptyEntries)}},
		{"NoWithout", "MatchesReference", broken{scan: func(q *store.ScanQuery) { q.Without = "" }}},
		{"NoOrder", "Ordering", broken{commit: unordered}},
		{"NoRemove", "MatchesReference", broken{commit: ignoreRemove}},
		{"TextColumn", "ArbitraryBytes", broken{commit: editMessages(func(m *store.Message) { m.Method = strings.ToValidUTF8(m.Method, "?") })}},
		{"NoLease", "ConcurrentClaims", editClaims(func(r *store.ClaimRequest) { r.Lease = 0 })},
		{"NeverClaims", "LeaseExpiry", editClaims(func(r *store.ClaimRequest) { r.Limit = 0 })},
		{"NoKindLimits", "ClaimSelectsKinds", editClaims(func(r *store.ClaimRequest) { r.KindLimits = nil })},
		{"NoCursor", "TurnsContinueAcrossClaims", editClaims(func(r *store.ClaimRequest) { r.Cursor = "" })},
		{"FirstKindsOnly", "ClaimReachesManyKinds", editClaims(func(r *store.ClaimRequest) { r.Cursor = "" })},
		{"NoMaxBytes", "ClaimBoundsBytes", editClaims(func(r *store.ClaimRequest) { r.MaxBytes = 0 })},
		{"TwoSnapshots", "ExportIsSnapshot", broken{export: exportInTwoPasses}},
		{"PrefixOverflow", "Scan", broken{scan: func(q *store.ScanQuery) { q.Prefix = strings.TrimSuffix(strings.TrimSuffix(q.Prefix, "\xff"), "\xff") }}},
	} {
		t.Run(bug.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cases := testCases()
				c := cases[slices.IndexFunc(cases, func(c testCase) bool { return c.name == bug.foundBy })]
				bug.store.Memory = store.NewMemory()
				var failures failureCounter
				if c.run(&failures, bug.store); failures.Load() == 0 {
					t.Errorf("the case %s passed", c.name)
				}
			})
		})
	}
}
