package state

import (
	"errors"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
	"github.com/meshnode/meshnode/internal/disk"
)

// BenchmarkApply measures a replica's work for 50 updates with a result each, including checkpoints and pruning.
func BenchmarkApply(b *testing.B) {
	const batch, keys, lifetime = 50, 10_000, 100_000 // each update takes a microsecond
	db, _, err := kv.Open(disk.System(), filepath.Join(b.TempDir(), "db"))
	if err != nil {
		b.Fatal(err)
	}
	defer db.Close()
	m, txns, value := &Machine{DB: db}, make([]store.Txn, keys), make([]byte, 32)
	for i := range txns {
		id := store.EntityID{Kind: "counter", Key: strconv.Itoa(i * 7919 % keys)}
		txns[i].Changes = []store.Change{{Entity: id, Op: store.Put, State: value, Results: make([]store.Result, 1)}}
	}
	b.ReportAllocs()
	for now := int64(start); b.Loop(); now += batch {
		req := Request{Op: Commit, Txns: txns[now%keys:][:batch]}
		for i, t := range req.Txns {
			t.Changes[0].Results[0] = store.Result{Call: strconv.FormatInt(now+int64(i), 10), Value: value, Expires: timeOf(now + lifetime)}
		}
		encoded, err := m.Apply(req.Encode(), now, Format)
		reply, _ := DecodeReply(encoded)
		for i, out := range reply.Outcomes {
			req.Txns[i].Changes[0].Version, err = out.Version, errors.Join(err, out.Err)
		}
		if dirty, _ := db.Dirty(); dirty >= 48<<10 && err == nil {
			err = db.Checkpoint(nil, now)
		}
		if err != nil {
			b.Fatal(err)
		}
	}
}
