package state

import (
	"encoding/hex"
	"errors"
	"math"
	"reflect"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/storage/disk/faulty"
	"github.com/meshnode/meshnode/store"
	"github.com/meshnode/meshnode/store/builtin/internal/kv"
)

// The conformance suite runs in package builtin. These tests cover the stored formats.

const start = 1_800_000_000_000_000 // Unix microseconds

func newMachine(t testing.TB) *Machine {
	fsys := faulty.New()
	if err := fsys.MkdirAll("/d"); err != nil {
		t.Fatal(err)
	}
	db, _, err := kv.Open(fsys, "/d/db")
	if err != nil {
		t.Fatal(err)
	}
	return &Machine{DB: db}
}

func sampleCommit() []byte {
	id := store.EntityID{Kind: "k", Key: "a"}
	result := store.Result{Call: "c", Value: []byte("r"), Expires: timeOf(start + 5)}
	return (&Request{Op: Commit, Txns: []store.Txn{{
		Changes: []store.Change{{Entity: id, Op: store.Put, Schema: 2, State: []byte("s"), Results: []store.Result{result}}},
		Remove:  []string{"x"},
		Send:    []store.Message{{ID: "m", Target: id, Method: "k.M", Body: []byte("b"), Header: []byte("h"), Ordered: true, Delay: time.Second}},
	}, {
		Updates: []store.Update{{ID: "m", Seq: 1, From: store.Pending, To: store.Pending, Progress: store.Progress{Code: 3, Error: "e"}}},
	}}}).Encode()
}

func dump(t testing.TB, m *Machine) (all []byte) {
	snapshot, err := m.DB.Snapshot(m.Now)
	if err != nil {
		t.Fatal(err)
	}
	defer snapshot.Close()
	if err := Dump(snapshot, func(chunk []byte) error { all = append(all, chunk...); return nil }); err != nil {
		t.Fatal(err)
	}
	return all
}

// Existing logs and databases hold these bytes, and replicas of different versions must agree on them.
func TestStoredFormatIsStable(t *testing.T) {
	const (
		wantEntry = "010201016b0161000102017301016301728580e2c4f2a299030001017801016d016b0161036b2e4d0162016800018080d1869080d091ff018094ebdc030001016d010101000000030165000000"
		wantItems = "0465016b610b8080e2c4f2a2990302017300026d6d33016d016b0161036b2e4d016201680001c0849fc5f2a2990300018080e2c4f2a2990301008080e2c4f2a2990300" +
			"00000301650000116e00066517289880000000000000000001016d00046f016b6101010006720163016b6101728580e2c4f2a299030a73010000000000000001016d00" +
			"0e74016b01616f0000000000000001016d00"
	)
	m := newMachine(t)
	if _, err := m.Apply(sampleCommit(), start, Format); err != nil {
		t.Fatal(err)
	}
	if got := hex.EncodeToString(sampleCommit()); got != wantEntry {
		t.Errorf("the entry is %s", got)
	}
	if got := hex.EncodeToString(dump(t, m)); got != wantItems {
		t.Errorf("the items are %s", got)
	}
}

func TestApplyStopsAtWhatItCannotRead(t *testing.T) {
	for name, entry := range map[string][]byte{
		"a newer format":       (&Request{Op: Upgrade, Format: Format + 1}).Encode(),
		"an unknown operation": {99},
		"an added field":       append(sampleCommit(), 1),
		"no request":           nil,
	} {
		if _, err := newMachine(t).Apply(entry, start, Format); !errors.Is(err, ErrUnreadable) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

// What an older version would find invalid, such as a transaction on two entities, is applied all the same.
func TestApplyDoesNotValidate(t *testing.T) {
	m, a, b := newMachine(t), store.EntityID{Kind: "k", Key: "a"}, store.EntityID{Kind: "k", Key: "b"}
	entry := (&Request{Op: Commit, Txns: []store.Txn{{Changes: []store.Change{{Entity: a, Op: store.Put}, {Entity: b, Op: store.Put}}}}}).Encode()
	if _, err := Validate(entry); !errors.Is(err, ErrMalformed) {
		t.Errorf("Validate: got %v", err)
	}
	encoded, err := m.Apply(entry, start, Format)
	if reply, _ := DecodeReply(encoded); err != nil || reply.Outcomes[0].Err != nil {
		t.Errorf("Apply: got %+v, %v", reply, err)
	}
}

// Any bytes in an entry either are rejected or leave a state that can be saved and transferred.
func FuzzApply(f *testing.F) {
	f.Add(sampleCommit())
	for _, r := range []Request{
		{Op: Claim, Limit: 5, Lease: time.Second},
		{Op: Load, Reads: []store.Read{{Type: store.ReadMessage, ID: "m"}}},
		{Op: Scan, Scan: store.ScanQuery{Kind: "k", Limit: -1}},
		{Op: Messages, Messages: store.MessageQuery{Target: new(store.EntityID), Limit: -1}},
		{Op: Backlog},
	} {
		f.Add(r.Encode())
	}
	f.Fuzz(func(t *testing.T, request []byte) {
		m, follower := newMachine(t), newMachine(t)
		for _, entry := range [][]byte{sampleCommit(), request} {
			if _, err := Validate(entry); err != nil {
				continue
			}
			reply, err := m.Apply(entry, start, math.MaxInt)
			if err == nil {
				_, err = DecodeReply(reply)
			}
			if err = errors.Join(err, m.DB.Checkpoint(nil, start)); err != nil {
				t.Fatal(err)
			}
		}
		if err := follower.Restore(dump(t, m)); err != nil || !reflect.DeepEqual(dump(t, follower), dump(t, m)) {
			t.Fatalf("the restored state differs: %v", err)
		}
		_, _ = DecodeReply(request)
		_ = follower.Restore(request)
		_ = DecodeExport(request, func(store.Item) error { return nil })
	})
}
