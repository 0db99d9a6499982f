package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/entity/internal/checks/faultstore"
	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
)

func id(key string) store.EntityID { return store.EntityID{Kind: "kind", Key: key} }

func apply(t *testing.T, s store.Store, txn store.Txn) {
	t.Helper()
	outcomes, err := s.Commit(t.Context(), []store.Txn{txn})
	must(t, err)
	must(t, outcomes[0].Err)
}

func put(key, state string, results ...store.Result) store.Txn {
	return store.Txn{Changes: []store.Change{{Entity: id(key), Op: store.Put, Schema: 3, State: []byte(state), Results: results}}}
}

// withRows adds Meta, index entries and n rows to the result of put.
func withRows(txn store.Txn, prefix string, n int) store.Txn {
	c := &txn.Changes[0]
	c.Meta, c.Indexes = []byte(prefix), []store.IndexEntry{{Index: "a", Value: prefix}, {Index: "b"}}
	for i := range n {
		c.Rows = append(c.Rows, store.Row{Key: fmt.Sprintf("%s%06d", prefix, i), Value: fmt.Append(nil, i)})
	}
	return txn
}

// populated returns a store with every type of record, n rows of one entity, and n ordered messages to one key.
func populated(t *testing.T, n int) *store.Memory {
	s, ctx, day := store.NewMemory(), t.Context(), time.Now().Add(24*time.Hour)
	apply(t, s, put("small", "state", store.Result{Call: "1", Value: []byte("one"), Expires: day}, store.Result{Call: "2", Expires: day}))
	apply(t, s, withRows(put("many", "", store.Result{Call: "1", Expires: day}), "row", n))
	apply(t, s, withRows(put("few", "state"), "row", 2))
	apply(t, s, store.Txn{Changes: []store.Change{{Entity: id("deleted"), Results: []store.Result{{Call: "1", Expires: day}}}}})
	message := func(name string) store.Message {
		return store.Message{ID: name, Target: id("small"), Method: "M", Body: []byte(name), Header: []byte("header"), Ordered: true}
	}
	for name, u := range map[string]store.Update{
		"dead":    {To: store.Dead, Progress: store.Progress{Code: 3, Error: "failed", Crashes: 2}},
		"done":    {To: store.Done, Delay: time.Hour, Progress: store.Progress{Reply: []byte("reply")}},
		"retried": {To: store.Pending, Delay: time.Hour, Progress: store.Progress{Code: 14, Error: "unavailable", Claimed: true}},
	} {
		apply(t, s, store.Txn{Send: []store.Message{message(name)}})
		values, err := s.Load(ctx, []store.Read{{Type: store.ReadMessage, ID: name}})
		must(t, err)
		u.Target, u.ID, u.Seq, u.From = id("small"), name, values[0].Message.Seq, store.Pending
		apply(t, s, store.Txn{Updates: []store.Update{u}})
	}
	apply(t, s, store.Txn{Send: []store.Message{{ID: "timer", Target: id("small"), Method: "M", Timer: "name", Due: day}}})
	for i := range n {
		apply(t, s, store.Txn{Send: []store.Message{message(fmt.Sprint(n - i))}})
	}
	return s
}

// contents describes everything that a restore preserves.
func contents(t *testing.T, s store.Store) (lines []string) {
	must(t, s.Export(t.Context(), store.ExportQuery{}, func(item store.Item) error {
		if item.Entity == sysrecord.Ancestry.ID || item.Entity == sysrecord.Clock.ID {
			return nil
		}
		if item.Record != nil {
			item.Record.Version, item.Record.State = 0, fmt.Append(nil, crc32.ChecksumIEEE(item.Record.State))
		}
		if m := item.Message; m != nil {
			m.Seq, m.Created = 0, time.Time{}
		}
		lines = append(lines, fmt.Sprintf("%v %+v %+v %+v %+v %v", item.Entity, item.Record, item.Row, item.Result, item.Message, item.Expires))
		return nil
	}))
	return lines
}

func wantContents(t *testing.T, s store.Store, want []string) {
	t.Helper()
	if got := contents(t, s); !slices.Equal(got, want) {
		t.Fatalf("got %d records; want %d\n got %.300q\nwant %.300q", len(got), len(want), got[:min(len(got), 12)], want[:min(len(want), 12)])
	}
}

func wantRefusal(t *testing.T, err error, want string) {
	t.Helper()
	if !errors.Is(err, rpc.FailedPrecondition) || !strings.Contains(err.Error(), want) {
		t.Fatalf("got %v; want %q", err, want)
	}
}

// hooked calls before with the number of each commit, which fails if before does.
type hooked struct {
	store.Store
	commits int
	before  func(n int) error
}

func (s *hooked) Commit(ctx context.Context, txns []store.Txn) ([]store.Outcome, error) {
	s.commits++
	if err := s.before(s.commits); err != nil {
		return nil, err
	}
	return s.Store.Commit(ctx, txns)
}

func TestRestorePreservesRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source, target := populated(t, 2*batchItems+1), store.NewMemory()
		apply(t, source, put("expiring", "", store.Result{Call: "1", Expires: time.Now().Add(time.Minute)}))
		file, summary := backupOf(t, source)
		time.Sleep(time.Minute)
		report, err := Restore(t.Context(), target, bytes.NewReader(file), summary, false)
		if err != nil || !reflect.DeepEqual(report, Report{Summary: summary}) {
			t.Fatalf("got %+v, %v", report, err)
		}
		wantContents(t, target, contents(t, source))
		values, err := target.Load(t.Context(), []store.Read{{Entity: id("small")}})
		if must(t, err); values[0].Record.Version <= summary.MaxVersion {
			t.Errorf("the version fell from %d to %d", summary.MaxVersion, values[0].Record.Version)
		}
	})
}

func TestInterruptedRestoreCompletes(t *testing.T) {
	for seed := range testkit.Size[uint64](30, 1000) {
		synctest.Test(t, func(t *testing.T) {
			source, target := populated(t, 5), store.NewMemory()
			file, summary := backupOf(t, source)
			faulty := faultstore.New(target, seed)
			faulty.Set(faultstore.Faults{LostReply: 0.03, PartialCommit: 0.1, LateCommit: 0.1, LateBy: 10 * time.Second})
			for {
				// The second error means that only the reply to the last commit was lost.
				_, err := Restore(t.Context(), faulty, bytes.NewReader(file), summary, false)
				if err == nil || errors.Is(err, rpc.FailedPrecondition) && strings.Contains(err.Error(), "not empty") {
					break
				}
			}
			faulty.Wait()
			wantContents(t, target, contents(t, source))
		})
	}
}

func TestRepeatOfForcedRestoreEmptiesTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source, target := populated(t, 5), store.NewMemory()
		file, summary := backupOf(t, source)
		apply(t, target, withRows(put("extra", "x"), "row", 1))
		apply(t, target, withRows(put("few", "state"), "row", 3))
		afterMarker := &hooked{Store: target, before: func(n int) error { return map[int]error{2: store.ErrUnavailable}[n] }}
		if _, err := Restore(t.Context(), afterMarker, bytes.NewReader(file), summary, true); err == nil {
			t.Fatal("it was not interrupted")
		}
		_, err := Restore(t.Context(), target, bytes.NewReader(file), summary, false)
		must(t, err)
		wantContents(t, target, contents(t, source))
	})
}

func TestRestoreRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		file, summary := backupOf(t, populated(t, 1))
		restore := func(s store.Store) error {
			_, err := Restore(ctx, s, bytes.NewReader(file), summary, false)
			return err
		}
		used := store.NewMemory()
		raced := &hooked{Store: used, before: func(n int) error {
			if n == 1 {
				apply(t, used, put("early", "state"))
			}
			return nil
		}}
		wantRefusal(t, restore(raced), `not empty: it has a record of kind "early"`)
		time.Sleep(time.Second)
		if wantRefusal(t, restore(raced), "not empty"); raced.commits != 2 || len(contents(t, used)) != 1 {
			t.Errorf("%d commits left %q", raced.commits, contents(t, used))
		}

		other, otherSummary := backupOf(t, used)
		incomplete := store.NewMemory()
		changed := summary
		changed.Checksum = otherSummary.Checksum
		if _, err := Restore(ctx, incomplete, bytes.NewReader(file), changed, false); !errors.Is(err, ErrDamaged) {
			t.Errorf("a file that has changed: %v", err)
		}
		wantRefusal(t, restore(incomplete), "incomplete restore")
		wantRefusal(t, Write(ctx, incomplete, new(bytes.Buffer)), "incomplete restore")

		shared := store.NewMemory()
		_, err := Restore(ctx, &hooked{Store: shared, before: func(n int) (err error) {
			if n == 2 {
				_, err = Restore(ctx, shared, bytes.NewReader(other), otherSummary, false)
			}
			return err
		}}, bytes.NewReader(other), otherSummary, false)
		wantRefusal(t, err, "another restore")
	})
}

func TestRestoreReportsOverwrittenWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source, target := populated(t, 1), store.NewMemory()
		file, summary := backupOf(t, source)
		report, err := Restore(t.Context(), &hooked{Store: target, before: func(n int) error {
			if n == 2 {
				apply(t, target, put("small", "late"))
				apply(t, target, withRows(put("few", "state"), "late", 1))
			}
			return nil
		}}, bytes.NewReader(file), summary, false)
		if err != nil || report.Overwritten != 2 {
			t.Errorf("got %+v, %v", report, err)
		}
		wantContents(t, target, contents(t, source))
	})
}

func TestRestoresRecordLargerThanTransaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source, target := store.NewMemory(), store.NewMemory()
		var version store.Version
		for _, c := range []store.Change{
			{Op: store.Put, State: make([]byte, store.MaxTxnSize-100)},
			{Op: store.Patch, Meta: make([]byte, 100)},
			{Op: store.Reindex, Indexes: []store.IndexEntry{{Index: "a", Value: "value"}}},
		} {
			c.Entity, c.Version = id("k"), version
			outcomes, err := source.Commit(t.Context(), []store.Txn{{Changes: []store.Change{c}}})
			must(t, errors.Join(err, outcomes[0].Err))
			version = outcomes[0].Version
		}
		file, summary := backupOf(t, source)
		if report, err := Restore(t.Context(), target, bytes.NewReader(file), summary, false); err != nil || report.Overwritten != 0 {
			t.Fatalf("got %+v, %v", report, err)
		}
		wantContents(t, target, contents(t, source))
	})
}

// rowSource exports one entity with n rows of 1 KiB, in descending order.
type rowSource struct {
	fixed
	n int
}

func (s rowSource) Export(_ context.Context, _ store.ExportQuery, yield func(store.Item) error) error {
	err := yield(store.Item{Entity: id("k"), Record: new(store.Record)})
	for i, value := s.n, make([]byte, 1<<10); i > 0 && err == nil; i-- {
		err = yield(store.Item{Entity: id("k"), Row: &store.Row{Key: fmt.Sprintf("%07d", i), Value: value}})
	}
	return err
}

// rowSink counts the rows of valid transactions instead of storing them, and samples the live heap.
type rowSink struct {
	store.Store
	rows, commits int
	peak          uint64
}

func (s *rowSink) Commit(ctx context.Context, txns []store.Txn) ([]store.Outcome, error) {
	if s.commits++; s.commits%10 == 0 {
		s.peak = max(s.peak, liveHeap())
	}
	if c := &txns[0].Changes[0]; txns[0].Validate() == nil {
		s.rows, c.Rows = s.rows+len(c.Rows), nil
	}
	return s.Store.Commit(ctx, txns)
}

func liveHeap() uint64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return stats.HeapAlloc
}

func TestRestoresRowsInBoundedMemory(t *testing.T) {
	n := testkit.Size(50_000, 1_000_000)
	synctest.Test(t, func(t *testing.T) {
		file, summary := backupOf(t, rowSource{n: n})
		target, before := &rowSink{Store: store.NewMemory()}, liveHeap()
		report, err := Restore(t.Context(), target, bytes.NewReader(file), summary, false)
		if must(t, err); report.Rows != n || target.rows != n || target.commits > n/500 || target.peak > before+20<<20 {
			t.Errorf("%d of %d rows in %d commits, with a heap that grew from %d to %d bytes", target.rows, report.Rows, target.commits, before, target.peak)
		}
	})
}

func TestSystemRecordsFollowTheirRules(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		survivors := map[sysrecord.Record]string{sysrecord.Pauses: "target", sysrecord.BackupFiles: "target", sysrecord.LastBackup: "", sysrecord.Migration("cart"): ""}
		storeWith := func(state string) store.Store {
			s := store.NewMemory()
			for record := range survivors {
				_, err := s.Commit(t.Context(), []store.Txn{record.Put(0, []byte(state))})
				must(t, err)
			}
			return s
		}
		file, summary := backupOf(t, storeWith("source"))
		target := storeWith("target")
		_, err := Restore(t.Context(), target, bytes.NewReader(file), summary, true)
		must(t, err)
		for record, want := range survivors {
			values, err := sysrecord.Load(t.Context(), target, record)
			if must(t, err); string(values[0].Record.State) != want {
				t.Errorf("%v has the state %q; want %q", record.ID, values[0].Record.State, want)
			}
		}
	})
}

func TestMarkerOfTheThirdReleaseIsRead(t *testing.T) {
	for state, want := range map[string]marker{"12ab": {"12ab", false}, "1234": {"1234", false}, "12ab replace": {"12ab", true}} {
		if got := parseMarker([]byte(state)); got != want {
			t.Errorf("%q reads as %+v", state, got)
		}
	}
}

func TestRestoreChangesNothingWithoutTheStartOfItsBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := populated(t, 3)
		own, want := backupOf(t, s)
		foreign, _ := backupOf(t, populated(t, 1))
		empty, _ := backupOf(t, store.NewMemory())
		before := contents(t, s)
		for name, upload := range map[string][]byte{
			"nothing":                nil,
			"another file":           []byte("a text that is longer than the header"),
			"only the header":        own[:len(magic+version)],
			"a part of a block":      own[:40],
			"another store's backup": foreign,
			"an empty backup":        empty,
		} {
			_, err := Restore(t.Context(), s, bytes.NewReader(upload), want, true)
			if err == nil || !slices.Equal(contents(t, s), before) {
				t.Fatalf("a restore of %s has returned %v, and left %d of %d records", name, err, len(contents(t, s)), len(before))
			}
			backupOf(t, s) // It fails if the store is marked for a restore.
		}
	})
}
