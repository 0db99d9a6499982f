package state

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/meshnode/meshnode/entity/store"
)

func room() store.EntityID { return store.EntityID{Kind: "room", Key: "a"} }

func rowKey(i int) string { return fmt.Sprintf("%08d", i) }

func numberedRows(from, to int) (rows []store.Row) {
	for i := from; i < to; i++ {
		rows = append(rows, store.Row{Key: rowKey(i), Value: []byte("v")})
	}
	return rows
}

func apply(m *Machine, req *Request) (Reply, error) {
	reply, err := m.Apply(req.Encode(), start, Format)
	if err != nil {
		return Reply{}, err
	}
	return DecodeReply(reply)
}

func mustApply(t testing.TB, m *Machine, req *Request) Reply {
	t.Helper()
	reply, err := apply(m, req)
	if err != nil {
		t.Fatal(err)
	}
	return reply
}

func loadRoom(t *testing.T, m *Machine) store.Record {
	return mustApply(t, m, &Request{Op: Load, Reads: []store.Read{{Entity: room()}}, Whole: true}).Values[0].Record
}

// write applies c to the current version of the room.
func write(t *testing.T, m *Machine, c store.Change, states ...StateRef) {
	t.Helper()
	c.Entity, c.Version = room(), loadRoom(t, m).Version
	if out := mustApply(t, m, &Request{Op: Commit, Txns: []store.Txn{{Changes: []store.Change{c}}}, States: states}).Outcomes[0]; out.Err != nil {
		t.Fatal(out.Err)
	}
}

func count(t *testing.T, m *Machine, table string) (n int) {
	if err := m.begin(0, func(s *session) { n = len(slices.Collect(s.view.Scan(table, ""))) }); err != nil {
		t.Fatal(err)
	}
	return n
}

// written returns the keys and bytes that f writes.
func written(t *testing.T, m *Machine, f func()) (keys, size int) {
	if err := m.DB.Checkpoint(nil, m.Now); err != nil {
		t.Fatal(err)
	}
	f()
	return m.DB.Dirty()
}

// transferred returns a machine that has received a snapshot of m.
func transferred(t *testing.T, m *Machine) *Machine {
	next := newMachine(t)
	if err := next.Restore(dump(t, m)); err != nil {
		t.Fatal(err)
	}
	next.Counters = m.Counters
	return next
}

func exportedRows(t *testing.T, m *Machine) (n int) {
	snapshot, err := m.DB.Snapshot(m.Now)
	if err != nil {
		t.Fatal(err)
	}
	defer snapshot.Close()
	err = Export(snapshot, EncodeExportQuery(store.ExportQuery{}), func() {}, func(chunk []byte) error {
		return DecodeExport(chunk, func(it store.Item) error {
			if it.Row != nil {
				n++
			}
			return nil
		})
	})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func TestAppendToCappedListWritesOnlyTheChange(t *testing.T) {
	m := newMachine(t)
	write(t, m, store.Change{Op: store.Put, State: make([]byte, 100<<10), Rows: numberedRows(0, 100), Indexes: []store.IndexEntry{{Index: "i", Value: "v"}}})
	keys, size := written(t, m, func() {
		write(t, m, store.Change{Op: store.Patch, Rows: numberedRows(100, 101), Discard: []store.Range{{To: rowKey(1)}}})
	})
	if keys != 3 || size > 100 || count(t, m, tableGarbage) != 0 {
		t.Errorf("it wrote %d keys and %d bytes", keys, size)
	}
}

func TestGarbageIsHiddenAndReclaimedInSteps(t *testing.T) {
	m := newMachine(t)
	write(t, m, store.Change{Op: store.Put, Rows: numberedRows(0, 1000)})
	if keys, _ := written(t, m, func() { write(t, m, store.Change{Op: store.Delete}) }); keys > discardRows+2 {
		t.Errorf("the deletion wrote %d keys", keys)
	}
	overlapping := []store.Range{{From: rowKey(100), To: rowKey(900)}, {From: rowKey(100 - discardRows), To: rowKey(200)}, {From: rowKey(300), To: rowKey(400)}}
	write(t, m, store.Change{Op: store.Put, Rows: numberedRows(0, 1000), Discard: overlapping})
	const kept = 200 - discardRows
	for more := true; more; m = transferred(t, m) {
		if got := exportedRows(t, m); got != kept {
			t.Fatalf("exported %d rows; want %d", got, kept)
		}
		if keys, _ := written(t, m, func() { more = mustApply(t, m, &Request{Op: Reclaim}).More }); keys > reclaimRows+2 {
			t.Fatalf("a step wrote %d keys", keys)
		}
	}
	if got := count(t, m, tableRows) - 1; got != kept {
		t.Errorf("%d rows remain; want %d", got, kept)
	}
}

func TestSnapshotHasAllTables(t *testing.T) {
	m := newMachine(t)
	mustApply(t, m, sampleRequest(Commit))
	mustApply(t, m, &Request{Op: WritePiece, Piece: []byte("p")})
	write(t, m, sampleChange())
	for next, table := transferred(t, m), 'a'; table <= 'z'; table++ {
		if count(t, next, string(table)) != count(t, m, string(table)) {
			t.Errorf("the table %c differs", table)
		}
	}
}

func TestUploadsLeaveNothingBehind(t *testing.T) {
	m, data := newMachine(t), bytes.Repeat([]byte("12345"), PieceBytes/2)
	twice := func(req *Request) (Reply, error) { // as after a lost reply
		_, _ = apply(m, req)
		return apply(m, req)
	}
	upload := func() StateRef {
		b, err := Upload(data, twice)
		if err != nil {
			t.Fatal(err)
		}
		return StateRef{Blob: b}
	}
	create := func(ref StateRef) *Request {
		return &Request{Op: Commit, Txns: []store.Txn{{Changes: []store.Change{{Entity: room(), Op: store.Put}}}}, States: []StateRef{ref}}
	}
	used, abandoned := upload(), upload()
	if mustApply(t, m, &Request{Op: Reclaim}).More {
		t.Error("a recent upload is garbage")
	}
	write(t, m, store.Change{Op: store.Put}, used)
	if out := mustApply(t, m, create(upload())).Outcomes[0]; !errors.Is(out.Err, store.ErrConflict) {
		t.Errorf("a second creation: %v", out.Err)
	}
	m.Now += uploadTimeout.Microseconds()
	for more := true; more; {
		more = mustApply(t, m, &Request{Op: Reclaim}).More
	}
	for _, req := range []*Request{create(used), create(abandoned), {Op: WritePiece, Blob: Blob{used.Blob.ID, PieceBytes}}} {
		if _, err := apply(m, req); !errors.Is(err, ErrBlobLost) {
			t.Errorf("%+v: got %v", req, err)
		}
	}
	if got, err := Download(used.Blob, twice); err != nil || !bytes.Equal(got, data) {
		t.Errorf("the state differs: %v", err)
	}
	write(t, m, store.Change{Op: store.Delete})
	if _, err := Download(used.Blob, twice); !errors.Is(err, ErrBlobLost) || len(dump(t, m)) > 0 {
		t.Errorf("%d bytes remain: %v", len(dump(t, m)), err)
	}
}
