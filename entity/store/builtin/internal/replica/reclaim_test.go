package replica

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/state"
	"github.com/meshnode/meshnode/internal/base/membudget"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/disk"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// runAlone runs the only voter. crash loses its memory, because a replica saves nothing when it stops.
func runAlone(t *testing.T, cfg *Config, reclaims bool) (r *Replica, crash func()) {
	ctx, cancel := context.WithCancel(t.Context())
	r, _, err := Open(ctx, cfg)
	if err != nil {
		t.Fatal(err)
	}
	r.reclaiming.Store(!reclaims)
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := r.Run(); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(wg.Wait)
	testkit.Eventually(t, time.Minute, "the election", func() bool { return r.Status().Leads() })
	return r, func() { cancel(); wg.Wait() }
}

func isEmpty(t *testing.T, r *Replica) bool {
	ctx, release := context.WithCancel(t.Context())
	defer release()
	return state.Dump(must(r.Snapshot(ctx)), func([]byte) error { return os.ErrExist }) == nil
}

// MESHNODE_TEST_ROWS sets the number of rows.
func TestReclaimingResumesAfterCrash(t *testing.T) {
	rows := must(strconv.Atoi(cmp.Or(os.Getenv("MESHNODE_TEST_ROWS"), "5000")))
	cfg := &Config{
		FS: disk.System(), Dir: t.TempDir(), Node: "a", Clock: new(Clock), Format: state.Format, Replicas: 1,
		ElectionTimeout: 100 * time.Millisecond, Changed: func(*Status) {}, Stats: new(Stats), Log: zerolog.Nop(),
		Memory: membudget.New(1 << 30).Account(membudget.Store),
	}
	if err := Bootstrap(cfg, Identity{Group{1, 1}, 1}); err != nil {
		t.Fatal(err)
	}
	r, crash := runAlone(t, cfg, false)
	var version store.Version
	commit := func(op store.Op, rows []store.Row) time.Duration {
		began, change := time.Now(), store.Change{Entity: store.EntityID{Kind: "k"}, Version: version, Op: op, Rows: rows}
		out := must(r.call(t.Context(), &state.Request{Op: state.Commit, Txns: []store.Txn{{Changes: []store.Change{change}}}})).Outcomes[0]
		version = must(out.Version, out.Err)
		return time.Since(began)
	}
	for first, batch := 0, make([]store.Row, 1000); first < rows; first += len(batch) {
		for i := range batch {
			batch[i] = store.Row{Key: fmt.Sprintf("%09d", first+i), Value: make([]byte, 128)}
		}
		commit(store.Put, batch)
	}
	deletion := commit(store.Delete, nil)
	for range rows / 1000 { // about half
		if !must(r.call(t.Context(), &state.Request{Op: state.Reclaim})).More {
			t.Fatal("no garbage is left for the restart")
		}
	}
	crash()

	r, _ = runAlone(t, cfg, true)
	must(r.call(t.Context(), &state.Request{Op: state.Info})) // waits for the replay of the log
	began, slowest, heap := time.Now(), time.Duration(0), uint64(0)
	testkit.Eventually(t, 5*time.Minute, "an empty database", func() bool {
		asked := time.Now()
		must(r.call(t.Context(), &state.Request{Op: state.Info}))
		slowest = max(slowest, time.Since(asked))
		var memory runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&memory)
		heap = max(heap, memory.HeapAlloc)
		return isEmpty(t, r)
	})
	t.Logf("deleted %d rows in %v; reclaimed the second half in %v; slowest read %v; heap %d MiB", rows, deletion, time.Since(began), slowest, heap>>20)
	if heap > 192<<20 {
		t.Error("the heap exceeds the limits of the log and the memtables")
	}
}
