package checkpoint

import (
	"context"
	"encoding/json"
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

// fakeStore is one node's connection to the rows that all nodes share.
type fakeStore struct {
	t    *testing.T
	node *node.Node
	rows map[uint32]Checkpoint
}

func (f fakeStore) Load(ctx context.Context, known map[uint32]uint64) ([]Checkpoint, error) {
	var later []Checkpoint
	err := database.Call(ctx, f.node, func() error {
		for partition, version := range known {
			if row := f.rows[partition]; row.Version > version {
				later = append(later, row)
			}
		}
		return nil
	})
	if err != nil { // The function may still run, and set later.
		return nil, err
	}
	return later, nil
}

func (f fakeStore) Save(ctx context.Context, c Checkpoint) error {
	return database.Call(ctx, f.node, func() error {
		row := f.rows[c.Partition]
		if row.Version >= c.Version {
			return ErrConflict
		}
		wantNoLoss(f.t, row.Data, c.Data)
		f.rows[c.Partition] = c
		return nil
	})
}

func wantNoLoss(t *testing.T, saved, next []byte) {
	var before, after map[string][]string
	_ = json.Unmarshal(saved, &before) // It is empty before the first checkpoint.
	_ = json.Unmarshal(next, &after)
	for cart, items := range before {
		if slices.ContainsFunc(items, func(item string) bool { return !slices.Contains(after[cart], item) }) {
			t.Errorf("%s was saved as %v, and is overwritten with %v", cart, items, after[cart])
		}
	}
}

func simulate(t *testing.T, f func(*testing.T, *sim.Cluster)) {
	rows := map[uint32]Checkpoint{}
	sim.Test(t, sim.Config{
		Nodes: 4, Table: router.Params{Partitions: 64}, Dependencies: []*sim.Dependency{database},
		Setup: func(_ int, n *node.Node) {
			if err := Serve(n, fakeStore{t, n, rows}); err != nil {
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

func wantInAll(t *testing.T, n *node.Node, items ...string) {
	t.Helper()
	for _, item := range items {
		if got := countWith(t, n, item); got != carts {
			t.Errorf("only %d of %d carts have the item %q", got, carts, item)
		}
	}
}

// restartAll leaves only what the database has.
func restartAll(t *testing.T, c *sim.Cluster) {
	t.Helper()
	for i := range c.Len() {
		c.Crash(i)
	}
	c.Heal()
	for i := range c.Len() {
		if err := c.Boot(i); err != nil {
			t.Fatal(err)
		}
	}
	c.MustConverge(t, time.Hour)
}

func TestOldOwnerOverwritesNoNewerCheckpoint(t *testing.T) {
	simulate(t, func(t *testing.T, c *sim.Cluster) {
		endOutage := c.Outage(database, sim.FailBefore, 3)
		addToAll(t, c.Node(0), "old")
		c.Isolate(3) // It still reaches the database, with unsaved writes.
		addToAll(t, c.Node(0), "new")
		time.Sleep(2 * Interval)
		endOutage()
		time.Sleep(2 * Interval)
		restartAll(t, c)
		wantInAll(t, c.Node(0), "old", "new")
	})
}

func TestIdleNodeThatWasCutOffCostsNoLaterWrite(t *testing.T) {
	simulate(t, func(t *testing.T, c *sim.Cluster) {
		addToAll(t, c.Node(0), "early")
		c.Isolate(3)
		time.Sleep(time.Minute)
		c.Crash(3)
		time.Sleep(time.Minute)
		addToAll(t, c.Node(0), "late")
		time.Sleep(2 * Interval)
		wantInAll(t, c.Node(0), "early", "late")
		restartAll(t, c)
		wantInAll(t, c.Node(0), "early", "late")
	})
}

func TestIdleOwnerGetsWhatAnotherNodeHasSaved(t *testing.T) {
	simulate(t, func(t *testing.T, c *sim.Cluster) {
		addToAll(t, c.Node(0), "early")
		c.Isolate(3)
		time.Sleep(time.Minute)
		addToAll(t, c.Node(3), "elsewhere")
		time.Sleep(2 * Interval)
		c.Crash(3)
		time.Sleep(2 * Interval)
		wantInAll(t, c.Node(0), "early", "elsewhere")
	})
}

func TestBothCopiesOfAnUnacknowledgedHandoffKeepTheirWrites(t *testing.T) {
	simulate(t, func(t *testing.T, c *sim.Cluster) {
		addToAll(t, c.Node(0), "early")
		if err := c.Stop(3); err != nil {
			t.Fatal(err)
		}
		c.Change([]int{3}, nil, func(l *sim.Link) { l.Latency = sim.Constant(20 * time.Millisecond) })
		if err := c.Boot(3); err != nil {
			t.Fatal(err)
		}
		for c.Node(3).Stats()["partitions_received"] == 0 {
			time.Sleep(time.Millisecond)
		}
		c.Isolate(3)
		c.Link(3, 0).HalfOpen() // That discards the acknowledgements on their way.
		c.Link(3, 1).HalfOpen()
		c.Link(3, 2).HalfOpen()
		time.Sleep(time.Minute)
		for _, write := range []struct {
			node int
			item string
		}{{0, "left"}, {3, "right"}, {3, "right again"}, {0, "left again"}} {
			addToAll(t, c.Node(write.node), write.item)
			time.Sleep(2 * Interval)
		}
		restartAll(t, c)
		wantInAll(t, c.Node(0), "early", "left", "right", "right again", "left again")
	})
}

func TestLateCheckpointOverwritesNoNewerOne(t *testing.T) {
	simulate(t, func(t *testing.T, c *sim.Cluster) {
		addToAll(t, c.Node(0), "first")
		endOutage := c.Outage(database, sim.RunLate)
		for _, item := range []string{"second", "third"} {
			addToAll(t, c.Node(0), item)
			time.Sleep(4 * storeTimeout)
		}
		endOutage()
		time.Sleep(4 * Interval)
		restartAll(t, c)
		wantInAll(t, c.Node(0), "first", "second", "third")
	})
}

func TestLastNodeSavesBeforeItStops(t *testing.T) {
	simulate(t, func(t *testing.T, c *sim.Cluster) {
		for i := 1; i < c.Len(); i++ {
			if err := c.Stop(i); err != nil {
				t.Fatal(err)
			}
		}
		addToAll(t, c.Node(0), "early")
		time.AfterFunc(3*time.Second, c.Outage(database, sim.FailBefore))
		addToAll(t, c.Node(0), "late")
		if err := c.Stop(0); err != nil {
			t.Fatal(err)
		}
		restartAll(t, c)
		wantInAll(t, c.Node(0), "early", "late")
	})
}

// chaos adds items during the faults, and returns the cart of each item that was acknowledged.
func chaos(t *testing.T, c *sim.Cluster, cfg sim.ChaosConfig) map[string]string {
	var mu sync.Mutex
	acknowledged := map[string]string{}
	c.Chaos(t, cfg, func(ctx context.Context, n *node.Node, r *rand.Rand) {
		item, cart := fmt.Sprint("item-", r.Uint64()), fmt.Sprint("cart-", r.IntN(carts))
		if _, err := Add.Call(ctx, n, &item, rpc.Key(cart)); err == nil {
			mu.Lock()
			defer mu.Unlock()
			acknowledged[item] = cart
		}
	})
	return acknowledged
}

func TestSavedItemsSurviveChaos(t *testing.T) {
	for _, maxDown := range []int{0, 1} { // With a limit, the other nodes keep their copies, and those can be stale.
		t.Run(fmt.Sprint(maxDown), func(t *testing.T) {
			simulate(t, func(t *testing.T, c *sim.Cluster) {
				addToAll(t, c.Node(0), "before")
				time.Sleep(2 * Interval)
				chaos(t, c, sim.ChaosConfig{MaxDown: maxDown, LateWrites: true})
				addToAll(t, c.Node(0), "after")
				time.Sleep(3 * Interval)
				wantInAll(t, c.Node(0), "before", "after")
			})
		})
	}
}

func TestAcknowledgedItemsSurviveChaosWithoutCrashes(t *testing.T) {
	simulate(t, func(t *testing.T, c *sim.Cluster) {
		faults := []sim.Fault{sim.FaultJoin, sim.FaultPause, sim.FaultPartition, sim.FaultCut, sim.FaultOutage}
		acknowledged := chaos(t, c, sim.ChaosConfig{Faults: faults, LateWrites: true})
		time.Sleep(3 * Interval)
		restartAll(t, c)
		for item, cart := range acknowledged {
			if items, err := Get.Call(t.Context(), c.Node(0), nil, rpc.Key(cart), rpc.Timeout(time.Minute)); err != nil || !slices.Contains(*items, item) {
				t.Fatalf("%s lacks %s: %v", cart, item, err)
			}
		}
	})
}
