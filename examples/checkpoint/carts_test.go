package checkpoint

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

var database = sim.NewDependency("database")

type row struct {
	version Version
	data    []byte
}

// fakeStore is one node's connection to the rows that all nodes share.
type fakeStore struct {
	node *node.Node
	rows map[uint32]row
}

func (f fakeStore) Claim(ctx context.Context, partition uint32) (generation uint64, data []byte, err error) {
	time.Sleep(2 * time.Millisecond)
	err = database.Call(ctx, f.node, func() error {
		r := f.rows[partition]
		generation, data = r.version.Generation+1, r.data
		f.rows[partition] = row{Version{Generation: generation}, data}
		return nil
	})
	return generation, data, err
}

func (f fakeStore) Save(ctx context.Context, partition uint32, v Version, data []byte) error {
	return database.Call(ctx, f.node, func() error {
		switch stored := f.rows[partition].version; {
		case v.Generation < stored.Generation:
			return ErrFenced
		case stored.Before(v):
			f.rows[partition] = row{v, data}
		}
		return nil
	})
}

func simulate(t *testing.T, f func(*testing.T, *sim.Cluster)) {
	simulateWith(t, map[uint32]row{}, f)
}

func simulateWith(t *testing.T, rows map[uint32]row, f func(*testing.T, *sim.Cluster)) {
	sim.Test(t, sim.Config{
		Nodes: 4, Table: router.Params{Partitions: 64}, Dependencies: []*sim.Dependency{database},
		Setup: func(_ int, n *node.Node) {
			if err := Serve(n, fakeStore{n, rows}); err != nil {
				panic(err)
			}
		},
	}, f)
}

const carts = 40

func addToAll(t *testing.T, n *node.Node, item string) {
	t.Helper()
	for i := range carts {
		if _, err := Add.Call(t.Context(), n, &item, rpc.Key(fmt.Sprint("cart-", i)), rpc.Timeout(time.Minute)); err != nil {
			t.Fatal(err)
		}
	}
}

// countWith returns how many carts have an item.
func countWith(t *testing.T, n *node.Node, item string) (count int) {
	t.Helper()
	for i := range carts {
		items, err := Get.Call(t.Context(), n, nil, rpc.Key(fmt.Sprint("cart-", i)))
		if err != nil {
			t.Fatal(err)
		}
		if slices.Contains(*items, item) {
			count++
		}
	}
	return count
}

func TestCrashLosesOnlyTheWritesSinceTheLastCheckpoint(t *testing.T) {
	simulate(t, func(t *testing.T, c *sim.Cluster) {
		addToAll(t, c.Node(0), "saved")
		time.Sleep(2 * Interval)
		endOutage := c.Outage(database, sim.FailBefore, 3)
		addToAll(t, c.Node(0), "unsaved")
		c.Crash(3)
		endOutage()
		began := time.Now()
		saved, unsaved := countWith(t, c.Node(0), "saved"), countWith(t, c.Node(0), "unsaved")
		if took := time.Since(began); saved != carts || unsaved == carts || unsaved < carts/2 || took > 250*time.Millisecond {
			t.Errorf("after %v, %d carts have the saved item, and %d the other", took, saved, unsaved)
		}
	})
}

func TestOldOwnerOverwritesNoNewerCheckpoint(t *testing.T) {
	simulate(t, func(t *testing.T, c *sim.Cluster) {
		endOutage := c.Outage(database, sim.FailBefore, 3)
		addToAll(t, c.Node(0), "old")
		addToAll(t, c.Node(0), "older")
		c.Isolate(3) // It still reaches the database, with unsaved writes.
		addToAll(t, c.Node(0), "new")
		time.Sleep(2 * Interval)
		endOutage()
		time.Sleep(2 * Interval)
		for i := range c.Len() {
			c.Crash(i)
		}
		c.Heal()
		for i := range c.Len() {
			_ = c.Boot(i)
		}
		if c.MustConverge(t, time.Hour); countWith(t, c.Node(0), "new") != carts {
			t.Errorf("only %d carts have the item that the new owners have saved", countWith(t, c.Node(0), "new"))
		}
	})
}

func TestConcurrentCallsReloadAFencedPartitionOnce(t *testing.T) {
	rows := map[uint32]row{}
	simulateWith(t, rows, func(t *testing.T, c *sim.Cluster) {
		addToAll(t, c.Node(0), "first")
		for partition := range uint32(64) { // as another owner would
			_, _, _ = fakeStore{c.Node(0), rows}.Claim(t.Context(), partition)
		}
		addToAll(t, c.Node(0), "fenced")
		time.Sleep(2 * Interval)
		var callers sync.WaitGroup
		for _, item := range []string{"a", "b"} {
			callers.Go(func() { addToAll(t, c.Node(0), item) })
			time.Sleep(time.Millisecond)
		}
		if callers.Wait(); countWith(t, c.Node(0), "a")+countWith(t, c.Node(0), "b") != 2*carts {
			t.Error("an acknowledged item is missing")
		}
	})
}

func TestSavedItemsSurviveChaos(t *testing.T) {
	simulate(t, func(t *testing.T, c *sim.Cluster) {
		addToAll(t, c.Node(0), "saved")
		time.Sleep(2 * Interval)
		c.Chaos(t, sim.ChaosConfig{}, func(ctx context.Context, n *node.Node, r *rand.Rand) {
			_, _ = Add.Call(ctx, n, new(fmt.Sprint("item-", r.IntN(50))), rpc.Key(fmt.Sprint("cart-", r.IntN(carts)))) // It may fail during a fault.
		})
		if got := countWith(t, c.Node(0), "saved"); got != carts {
			t.Errorf("only %d carts have the saved item", got)
		}
	})
}
