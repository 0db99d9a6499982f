package entity_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/internal/traffic/rebalance"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// placedCluster tests plans and rollouts on in-memory accounts. Only the nodes p and q have Rebalance. They host
// no accounts, so their crashes may lose none. The nodes c and d have the version v2, and the others v1.
//
// Invariant: balances has the acknowledged deposits. One goroutine at a time uses each key.
type placedCluster struct {
	*harness
	edit     func(*node.Config) // may be nil
	balances [256]int           // by key, as a number
}

func runPlaced(t *testing.T, test func(t *testing.T, c *placedCluster)) {
	testcluster.Run(t, func(t *testing.T) { test(t, newPlacedCluster(newHarness(t))) })
}

func newPlacedCluster(h *harness) *placedCluster {
	h.partitions, h.pause = 256, 490*time.Millisecond // so that calls are in flight during each move
	serve := h.Setup
	h.Setup = func(n *node.Node) {
		if n.Name() < "p" {
			serve(n)
		}
	}
	return &placedCluster{harness: h}
}

func (c *placedCluster) configure(cfg *node.Config) {
	cfg.Profile, cfg.Rebalance, cfg.AppVersion = membership.LAN, cfg.Name >= "p", "v1"
	if cfg.Name == "c" || cfg.Name == "d" {
		cfg.AppVersion = "v2"
	}
	if c.edit != nil {
		c.edit(cfg)
	}
}

// join starts a node for each letter.
func (c *placedCluster) join(names string) {
	c.t.Helper()
	for _, name := range names {
		c.Start(string(name), c.configure)
	}
	c.agree(c.Nodes()...)
}

func (c *placedCluster) agree(nodes ...*node.Node) {
	c.t.Helper()
	c.Agree(nodes...)
	testkit.Eventually(c.t, timeout, "the tables of the accounts agree", func() bool {
		want := c.table(nodes[0].Name()).Fingerprint()
		return !slices.ContainsFunc(nodes, func(n *node.Node) bool { return c.table(n.Name()).Fingerprint() != want })
	})
}

func (c *placedCluster) table(at string) *router.Table { return c.Node(at).TableOf("account") }

// keysOf returns eight keys of a node, in distinct partitions.
func (c *placedCluster) keysOf(name string) (keys []int) {
	seen := map[uint32]bool{}
	for key := range len(c.balances) {
		if p, owner := c.table(name).Lookup(fmt.Sprint(key)); owner == name && !seen[p] {
			keys, seen[p] = append(keys, key), true
		}
	}
	return keys[:8]
}

func (c *placedCluster) increment(from rpc.Caller, key int) (ok bool) {
	c.balances[key]++
	got, err := c.add.Call(context.Background(), from, fmt.Sprint(key), new(1), rpc.Timeout(timeout))
	if ok = err == nil && got.Balance == c.balances[key]; !ok {
		c.t.Errorf("deposit to key %d: %+v, %v; want the balance %d", key, got, err, c.balances[key])
	}
	return ok
}

// incrementAll checks that no account was lost.
func (c *placedCluster) incrementAll() {
	var wg sync.WaitGroup
	for key := range len(c.balances) {
		wg.Go(func() { c.increment(c.Nodes()[0], key) })
	}
	wg.Wait()
}

// load keeps each key busy until stop is called or the test ends.
func (c *placedCluster) load(from rpc.Caller, keys []int) (stop func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var wg sync.WaitGroup
	for _, key := range keys {
		wg.Go(func() {
			for ok := true; ok && ctx.Err() == nil; {
				ok = c.increment(from, key)
			}
		})
	}
	c.t.Cleanup(wg.Wait)
	return func() { cancel(); wg.Wait() }
}

// awaitSpread waits until the members of a node's table own equally many of the keys, rounded up.
func (c *placedCluster) awaitSpread(at string, keys []int) {
	c.t.Helper()
	for deadline := time.Now().Add(8 * rebalance.Interval); ; time.Sleep(50 * time.Millisecond) {
		table, counts, most := c.table(at), map[string]int{}, 0
		for _, key := range keys {
			_, owner := table.Lookup(fmt.Sprint(key))
			counts[owner]++
			most = max(most, counts[owner])
		}
		if (most-1)*table.Len() < len(keys) {
			return
		} else if time.Now().After(deadline) {
			c.t.Fatalf("the busy keys remain at %v under %+v", counts, c.status(at))
		}
	}
}

// moves waits for some rounds, and returns how often each partition has changed its owner.
func (c *placedCluster) moves(rounds int) map[uint32]int {
	counts := map[uint32]int{}
	for range 3 * rounds {
		before := c.table("a")
		time.Sleep(rebalance.Interval / 3)
		moves, _ := c.table("a").Diff(before)
		for _, m := range moves {
			counts[m.Partition]++
		}
	}
	return counts
}

func (c *placedCluster) wantNoMoves(rounds int) {
	c.t.Helper()
	if moved := c.moves(rounds); len(moved) > 0 {
		c.t.Errorf("partitions have moved: %v; now %+v", moved, c.status("a"))
	}
}

// wantSettled checks that the tables agree and outlast a cooldown, ends the load, and checks all accounts.
func (c *placedCluster) wantSettled(stop func()) {
	c.t.Helper()
	c.agree(c.Nodes()...)
	c.wantNoMoves(5)
	stop()
	c.incrementAll()
}

func callAt[Req, Reply any](c *placedCluster, at string, m rpc.Method[Req, Reply], req Req) Reply {
	c.t.Helper()
	reply, err := m.Call(c.t.Context(), c.Node(at), &req, rpc.Peer(at))
	if err != nil {
		c.t.Fatalf("%s at %s: %v", m.Name(), at, err)
	}
	return *reply
}

func (c *placedCluster) status(at string) adminrpc.PlacementReply {
	return callAt(c, at, adminrpc.Placement, struct{}{})
}

func (c *placedCluster) rollOut(at, version string, percent int) {
	callAt(c, at, admin.SetRollout, admin.Rollout{Service: "account", Version: version, Percent: percent})
}

func (c *placedCluster) wantOnV2(at string, percent int) {
	c.t.Helper()
	if got := (len(c.table(at).Owned("c")) + len(c.table(at).Owned("d"))) * 100 / int(c.partitions); got != percent {
		c.t.Fatalf("%s gives v2 %d percent of the partitions; want %d", at, got, percent)
	}
}
