package entity_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"weak"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// ledger records the counter values that callers received in a simulated cluster.
type ledger struct {
	mu      sync.Mutex
	acked   map[string]map[int]bool // by key: the counts that calls have returned
	unknown map[string]int          // calls whose outcome is not known
	calls   int
}

func newLedger() *ledger {
	return &ledger{acked: make(map[string]map[int]bool), unknown: make(map[string]int)}
}

// count makes a call and records its result. It returns a description of any violation.
func (l *ledger) count(ctx context.Context, hs *harness, n *node.Node, key string) string {
	one := 1
	got, err := hs.add.Call(ctx, n, key, &one)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.calls++
	switch {
	case err != nil && rpc.NotExecuted(err):
		return err.Error()
	case err != nil:
		l.unknown[key]++
		return err.Error()
	}
	if l.acked[key] == nil {
		l.acked[key] = make(map[int]bool)
	}
	if l.acked[key][got.Balance] {
		return fmt.Sprintf("%s: two calls were the %dth", key, got.Balance)
	}
	l.acked[key][got.Balance] = true
	return ""
}

// callers makes calls from random nodes until stop is closed, and reports violations to bad.
func (l *ledger) callers(c *sim.Cluster, hs *harness, random func(int) int, stop <-chan struct{}, bad func(string)) *sync.WaitGroup {
	var all sync.WaitGroup
	keys, pace := 50, testkit.Size(25*time.Millisecond, 5*time.Millisecond)
	for i := range 4 {
		all.Go(func() {
			for at := 0; ; at++ {
				select {
				case <-stop:
					return
				case <-time.After(pace):
				}
				n := c.Node(random(3))
				if n == nil {
					continue
				}
				if why := l.count(context.Background(), hs, n, fmt.Sprintf("%d/%d", i, at%keys)); why != "" {
					bad(why)
				}
			}
		})
	}
	return &all
}

// active returns the keys of the entities in the memory of a node. nil has none.
func (l *harness) active(n *node.Node) []string {
	if n == nil {
		return nil
	}
	host, _ := l.hosts.Load(n.Name())
	return host.(weak.Pointer[entity.Host]).Value().Active("account")
}

// With a store, acknowledged writes survive crashes, paused nodes and network partitions.
func TestStoredStateSurvivesCrashes(t *testing.T) {
	t.Parallel()
	storedStateSurvivesCrashes(t, 0, 1)
}

func storedStateSurvivesCrashes(t *testing.T, first, end uint64) {
	for seed := first; seed < end; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			hs := newHarness(t)
			hs.store = new(entity.MemoryStore)
			cfg := sim.Config{
				Nodes: 6, Seed: seed + 1, Profile: membership.Local, Table: router.Params{Partitions: 1 << 8},
				Setup: func(_ int, n *node.Node) { hs.serve(n) },
			}
			sim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
				random, l, stop := rand.New(rand.NewPCG(seed, 3)), newLedger(), make(chan struct{})
				var failed atomic.Int64
				callers := l.callers(c, hs, func(n int) int { return rand.IntN(2 * n) }, stop, func(why string) {
					if failed.Add(1); len(why) > 5 && why[len(why)-2:] == "th" {
						t.Error(why)
					}
				})
				for range testkit.Size(4, 15) {
					i := random.IntN(6)
					switch random.IntN(5) {
					case 0:
						c.Crash(i)
						time.Sleep(time.Duration(random.Int64N(int64(3 * time.Second))))
						if err := c.Boot(i); err != nil {
							t.Error(err)
						}
					case 1:
						c.Pause(i)
						time.Sleep(time.Duration(random.Int64N(int64(5 * time.Second))))
						c.Resume(i)
					case 2:
						c.Partition([]int{i, (i + 1) % 6})
						time.Sleep(time.Duration(random.Int64N(int64(8 * time.Second))))
						c.Heal()
					case 3:
						more, err := c.Add()
						if err != nil {
							t.Fatal(err)
						}
						time.Sleep(time.Duration(random.Int64N(int64(3 * time.Second))))
						if err := c.Stop(more); err != nil {
							t.Error(err)
						}
					default:
						if err := c.Restart(i); err != nil {
							t.Error(err)
						}
					}
					time.Sleep(time.Duration(random.Int64N(int64(4 * time.Second))))
				}
				c.MustConverge(t, time.Minute)
				time.Sleep(10 * time.Second) // of virtual time: calls go on when all is well again
				close(stop)
				callers.Wait()
				if keys := activeKeys(t, hs, c.Node(0)); len(keys) != len(slices.Compact(slices.Clone(keys))) {
					t.Errorf("some entity is active at two nodes: %v", keys)
				}
				for key, acked := range l.acked {
					got, err := hs.add.Call(t.Context(), c.Node(0), key, new(int))
					if err != nil {
						t.Errorf("%s: %v", key, err)
						continue
					}
					if got.Balance < len(acked) || got.Balance > len(acked)+l.unknown[key] {
						t.Errorf("%s: %d, after %d calls and %d of unknown outcome", key, got.Balance, len(acked), l.unknown[key])
					}
				}
				t.Logf("%d calls, %d failed", l.calls, failed.Load())
			})
		})
	}
}

func ownedBy(n *node.Node, key string) bool {
	_, owner := n.TableOf("account").Lookup(key)
	return owner == n.Name()
}

// With Takeovers, entities are served right after a crash and keep those writes. Otherwise calls
// wait until the owner is declared dead.
func TestTakeovers(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string][]entity.Option{"with": {entity.Takeovers()}, "without": nil} {
		t.Run(name, func(t *testing.T) {
			hs := newHarness(t, opts...)
			cfg := sim.Config{Nodes: 3, Seed: 1, Table: router.Params{Partitions: 1 << 8}, Profile: membership.Local, Setup: func(_ int, n *node.Node) { hs.serve(n) }}
			sim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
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
						c.Crash(2)
						time.Sleep(10 * time.Millisecond) // so that no call is under way to it
					case 1:
						took = time.Since(began)
						c.MustConverge(t, time.Minute)
					}
				}
				if atOnce := took < 200*time.Millisecond; atOnce != (opts != nil) {
					t.Errorf("the first call after the crash took %v", took)
				}
			})
		})
	}
}

// A timer whose method no node serves does not keep its entity in memory for ever.
func TestTimerOfUnknownMethodExpires(t *testing.T) {
	t.Parallel()
	hs := newHarness(t, entity.Idle(time.Minute))
	gone := entity.NewMethod[int, int](hs.kind, "Gone")
	hs.actions["after"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
		return "", gone.After(ctx, time.Second, nil)
	}
	cfg := sim.Config{
		Nodes: 1, Seed: 1, Table: router.Params{Partitions: 1 << 8}, Profile: membership.Local, Logger: zerolog.New(&hs.log),
		Setup: func(_ int, n *node.Node) { hs.serve(n) },
	}
	sim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		what := "after"
		if _, err := hs.do.Call(t.Context(), c.Node(0), "x", &what); err != nil {
			t.Fatal(err)
		}
		time.Sleep(9 * time.Minute)
		if tries := strings.Count(hs.log.String(), "entity timer failed"); len(hs.active(c.Node(0))) != 1 || tries > 20 {
			t.Errorf("%d entities, after %d tries", len(hs.active(c.Node(0))), tries)
		}
		time.Sleep(5 * time.Minute)
		if ended := strings.Count(hs.log.String(), "entity timer dropped"); len(hs.active(c.Node(0))) != 0 || ended != 1 {
			t.Errorf("%d entities, %d timers have ended", len(hs.active(c.Node(0))), ended)
		}
	})
}

// The owner sees writes that a fallback owner stored while it was unreachable, even in read-only
// calls.
func TestOwnerSeesTakeovers(t *testing.T) {
	t.Parallel()
	hs := newHarness(t)
	hs.store = new(entity.MemoryStore)
	hs.actions["read"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) { return fmt.Sprint(a.Balance), nil }
	cfg := sim.Config{Nodes: 3, Seed: 1, Table: router.Params{Partitions: 1 << 8}, Profile: membership.LAN, Setup: func(_ int, n *node.Node) { hs.serve(n) }}
	sim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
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
		time.Sleep(10 * time.Second)
		if got, err := hs.do.Call(t.Context(), c.Node(2), key, &read); err != nil || *got != "10" {
			t.Errorf("%v, %v; want 10", *got, err)
		}
	})
}
