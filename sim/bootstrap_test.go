package sim_test

import (
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// withSeedlessFirstNode configures node 0 without seeds. After a restart it is not allowed to
// bootstrap either.
func withSeedlessFirstNode(cfg sim.Config) sim.Config {
	cfg.Node = func(i int, cfg *node.Config) {
		if i == 0 {
			cfg.Seeds = nil
		}
	}
	return cfg
}

// states records the states of a node, checked every millisecond until a condition holds.
func states(t *testing.T, c *sim.Cluster, i int, within time.Duration, over func() bool) (seen []string) {
	t.Helper()
	for end := time.Now().Add(within); !over(); <-time.After(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("not within %v: %s; it was %v", within, c.Divergence(), seen)
		}
		n := c.Node(i)
		ready, _ := n.Ready()
		state := "joining"
		switch {
		case ready && n.ClusterTable().Len() == 1:
			state = "alone"
		case ready:
			state = "serving"
		case n.ClusterTable().Has(n.Name()):
			state = "owner, not ready"
		}
		if len(seen) == 0 || seen[len(seen)-1] != state {
			seen = append(seen, state)
		}
	}
	return seen
}

// The first node is killed and restarted without seeds. It is never ready alone, and is back soon,
// as long as the others remember its address.
func TestSeedlessFirstNodeRejoins(t *testing.T) {
	for name, away := range map[string]time.Duration{"at once": 0, "suspected": 4 * time.Second, "found dead": time.Minute} {
		t.Run(name, func(t *testing.T) {
			testsim.Test(t, withSeedlessFirstNode(sim.Config{Nodes: 5, Table: testTable, Setup: serveWhere}), func(t *testing.T, c *sim.Cluster) {
				c.Crash(0)
				time.Sleep(away)
				began := time.Now()
				if err := c.Boot(0); err != nil {
					t.Fatal(err)
				}
				seen := states(t, c, 0, 5*time.Second, func() bool { return c.Divergence() == "" })
				t.Logf("back after %v: %v", time.Since(began), seen)
				if strings.Contains(strings.Join(seen, " "), "alone") {
					t.Errorf("it was ready alone: %v", seen)
				}
			})
		})
	}
}

// Node 0 restarts while partitioned and bootstraps a separate cluster. Once it discovers the other
// cluster, it owns no partitions and is not ready until it has joined. Its hooks are notified of
// the lost partitions, and calls reach the right owners.
func TestIsolatedBootstrapperRejoins(t *testing.T) {
	var told chan node.OwnershipChange
	cfg := withSeedlessFirstNode(sim.Config{Nodes: 3, Table: testTable})
	cfg.Setup = func(i int, n *node.Node) {
		serveWhere(i, n)
		if i == 0 {
			ch := told // nil at the first start
			n.OnOwnership("mesh", func(c node.OwnershipChange) {
				if ch != nil {
					ch <- c
				}
			})
		}
	}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		told = make(chan node.OwnershipChange, 100)
		c.Crash(0)
		c.Isolate(0)
		if err := c.Boot(0); err != nil {
			t.Fatal(err)
		}
		if err := c.AwaitReady(t.Context(), 0); err != nil {
			t.Fatal(err)
		}
		key := ownedBy(c, 1, 1, 2)[0]
		reply, err := where.Call(t.Context(), c.Node(0), &whereRequest{Key: key}, rpc.Key(key))
		if err != nil || reply.Node != c.Member(0).Name {
			t.Fatalf("it does not serve alone: %+v, %v", reply, err)
		}
		c.Heal()
		seen := states(t, c, 0, 10*time.Second, func() bool { return c.Divergence() == "" })
		t.Logf("it was %v", seen)
		if got := strings.Join(seen, ", "); got != "alone, joining, serving" && got != "alone, joining" {
			t.Errorf("it was %s; want alone, joining, serving", got)
		}
		reply, err = where.Call(t.Context(), c.Node(0), &whereRequest{Key: key}, rpc.Key(key))
		if err != nil || reply.Node != c.Member(1).Name {
			t.Errorf("afterwards %+v, %v serves what is the other's", reply, err)
		}
		gained, lost := 0, 0
		for len(told) > 0 {
			change := <-told
			gained, lost = gained+len(change.Gained), lost+len(change.Lost)
		}
		if all := int(c.Node(0).ClusterTable().Params().Partitions); gained < all || gained-lost >= all {
			t.Errorf("its hook was told of %d partitions gained and %d lost; there are %d", gained, lost, all)
		}
	})
}
