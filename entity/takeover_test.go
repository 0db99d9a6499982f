package entity_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

func ownedBy(n *node.Node, key string) bool {
	_, owner := n.TableOf("account").Lookup(key)
	return owner == n.Name()
}

// With Takeovers, entities are served right after a loss of power and keep those writes. Otherwise calls
// wait until the owner is declared dead.
func TestTakeovers(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string][]entity.Option{"with": {entity.Takeovers()}, "without": nil} {
		t.Run(name, func(t *testing.T) {
			hs := newHarness(t, opts...)
			cfg := sim.Config{Nodes: 3, Seed: 1, Table: router.Params{Partitions: 1 << 8}, Profile: membership.Local, Setup: func(_ int, n *node.Node) { hs.serve(n) }}
			testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
				key, amount := "0", 5
				for i := 1; !ownedBy(c.Node(2), key); i++ {
					key = fmt.Sprint(i)
				}
				var took time.Duration
				for at, want := range []int{5, 5, 10} {
					began := time.Now()
					got, err := hs.add.Call(t.Context(), c.Node(0), key, &amount)
					if err != nil || got.Balance != want {
						t.Errorf("call %d: %v, %v; want %d", at, got, err, want)
					}
					switch at {
					case 0:
						c.PowerOff(2)
						_, _ = adminrpc.Ping.Call(t.Context(), c.Node(0), nil, rpc.Peer("n002"), rpc.Timeout(300*time.Millisecond)) // so that the next call is not sent to it
					case 1:
						took = time.Since(began)
						c.MustConverge(t, time.Minute)
					}
				}
				if atOnce := took < 200*time.Millisecond; atOnce != (opts != nil) {
					t.Errorf("the first call after the failure took %v", took)
				}
			})
		})
	}
}

func TestInMemoryEntitiesRecoverAtOnceAfterACrash(t *testing.T) {
	t.Parallel()
	for _, nodes := range testkit.Size([]int{5}, []int{5, 100, 300}) {
		hs := newHarness(t)
		cfg := sim.Config{Nodes: nodes, Setup: func(_ int, n *node.Node) { hs.serve(n) }}
		testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
			var keys []string
			for i := 0; len(keys) < 100; i++ {
				if key := fmt.Sprint(i); ownedBy(c.Node(2), key) {
					keys = append(keys, key)
				}
			}
			addToAll := func() {
				var calls sync.WaitGroup
				for _, key := range keys {
					calls.Go(func() {
						if got, err := hs.add.Call(t.Context(), c.Node(0), key, new(1)); err != nil || got.Balance != 1 {
							t.Errorf("key %s: got %v, %v; want a new entity", key, got, err)
						}
					})
				}
				calls.Wait()
			}
			addToAll()
			time.Sleep(5 * time.Second)
			began := time.Now()
			c.Crash(2)
			time.Sleep(10 * time.Millisecond) // so that no call is under way to it
			addToAll()
			if t.Log(nodes, "nodes:", time.Since(began)); time.Since(began) > 250*time.Millisecond {
				t.Error("want at most 250 ms")
			}
		})
	}
}

// A timer whose method no node serves does not keep its entity in memory for ever.
func TestTimerOfUnknownMethodExpires(t *testing.T) {
	t.Parallel()
	hs := newHarness(t, entity.Idle(time.Minute))
	gone := entity.NewMethod[int, int](hs.kind, "Gone")
	hs.actions["after"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
		return "", gone.SetTimer(ctx, gone.Name(), entity.After(time.Second), nil)
	}
	cfg := sim.Config{
		Nodes: 1, Seed: 1, Table: router.Params{Partitions: 1 << 8}, Profile: membership.Local, Logger: zerolog.New(&hs.log),
		Setup: func(_ int, n *node.Node) { hs.serve(n) },
	}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		what := "after"
		if _, err := hs.do.Call(t.Context(), c.Node(0), "x", &what); err != nil {
			t.Fatal(err)
		}
		time.Sleep(9 * time.Minute)
		if tries := strings.Count(hs.log.String(), "entity timer failed"); metric(c.Node(0), "") != 1 || tries > 20 {
			t.Errorf("%d entities, after %d tries", metric(c.Node(0), ""), tries)
		}
		time.Sleep(5 * time.Minute)
		if ended := strings.Count(hs.log.String(), "entity timer dropped"); metric(c.Node(0), "") != 0 || ended != 1 {
			t.Errorf("%d entities, %d timers have ended", metric(c.Node(0), ""), ended)
		}
	})
}

// The owner sees writes that a fallback owner stored while it was unreachable, even in read-only
// calls.
func TestOwnerSeesTakeovers(t *testing.T) {
	t.Parallel()
	hs := newDurableHarness(t)
	hs.actions["read"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) { return fmt.Sprint(a.Balance), nil }
	cfg := sim.Config{Nodes: 3, Seed: 1, Table: router.Params{Partitions: 1 << 8}, Profile: membership.LAN, Setup: func(_ int, n *node.Node) { hs.serve(n) }}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		key, amount, read := "0", 5, "read"
		for i := 1; !ownedBy(c.Node(2), key); i++ {
			key = fmt.Sprint(i)
		}
		add := func(want int) {
			t.Helper()
			if got, err := hs.add.Call(t.Context(), c.Node(0), key, &amount); err != nil || got.Balance != want {
				t.Fatalf("%v, %v; want %d", got, err, want)
			}
		}
		add(5)
		c.Isolate(2)
		for range 3 { // until the connection has broken
			if _, err := hs.do.Call(t.Context(), c.Node(0), key, &read); err == nil {
				break
			}
		}
		add(10)
		if owners := c.Node(0).TableOf("account").Len(); owners != 3 {
			t.Fatalf("%d owners; want a takeover before the members agree", owners)
		}
		c.Heal()
		if got, err := hs.do.Call(t.Context(), c.Node(2), key, &read); err != nil || *got != "10" {
			t.Errorf("%v, %v; want 10", *got, err)
		}
	})
}

func TestInMemoryEntitiesCrossACutLink(t *testing.T) {
	t.Parallel()
	hs := newHarness(t)
	cfg := sim.Config{Nodes: 5, Table: router.Params{Partitions: 1 << 8}, Setup: func(_ int, n *node.Node) { hs.serve(n) }}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		addToAll := func(want int) {
			for key := range 100 {
				if got, err := hs.add.Call(t.Context(), c.Node(0), fmt.Sprint(key), new(1)); err != nil || got.Balance != want {
					t.Fatalf("key %d: %v, %v; want %d", key, got, err, want)
				}
			}
		}
		c.Link(0, 1).Cut()
		c.Crash(4)
		time.Sleep(time.Minute)
		addToAll(1)
		if err := c.Stop(1); err != nil {
			t.Fatal(err)
		}
		addToAll(2)
	})
}
