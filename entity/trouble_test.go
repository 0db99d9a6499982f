package entity_test

import (
	"context"
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// simulation returns the configuration of a small simulated cluster that serves the lab.
func (l *lab) simulation(nodes int) sim.Config {
	l.acts["read"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) { return fmt.Sprint(a.Balance), nil }
	return sim.Config{
		Nodes: nodes, Seed: 1, Profile: membership.LAN, Table: router.Params{Partitions: 32}, Logger: zerolog.New(&l.log),
		Setup: func(_ int, n *node.Node) { l.serve(n) },
	}
}

// does runs an act and returns its answer.
func (l *lab) does(t *testing.T, n *node.Node, key, act string) string {
	t.Helper()
	got, err := l.do.Call(t.Context(), n, key, &act, rpc.Timeout(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	return *got
}

// wants fails the test unless an entity has a balance. It changes nothing.
func (l *lab) wants(t *testing.T, n *node.Node, key string, balance int) {
	t.Helper()
	if got := l.does(t, n, key, "read"); got != fmt.Sprint(balance) {
		t.Errorf("entity %s has %s; want %d", key, got, balance)
	}
}

// funded returns keys that a node owns, each with a balance of 5.
func (l *lab) funded(t *testing.T, owner *node.Node, count int) (keys []string) {
	l.t = t
	for i := 0; len(keys) < count; i++ {
		if key := fmt.Sprint(i); ownedBy(owner, key) {
			l.adds(owner, key, 5)
			keys = append(keys, key)
		}
	}
	return keys
}

func TestIdleKeepsWhatIsCalled(t *testing.T) {
	l := newLab(t, entity.Idle(time.Second))
	sim.Test(t, l.simulation(1), func(t *testing.T, c *sim.Cluster) {
		key := l.funded(t, c.Node(0), 1)[0]
		for range 10 {
			time.Sleep(900 * time.Millisecond)
			l.wants(t, c.Node(0), key, 5)
		}
	})
}

// A timer runs once even if it panics. One that is still set does not keep its node in memory.
func TestTimerThatPanics(t *testing.T) {
	l := newLab(t)
	l.acts["ring"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) { a.Balance++; panic("no") }
	l.acts["after"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
		_ = l.add.After(ctx, 24*time.Hour, nil)
		return "", l.do.After(ctx, time.Second, new("ring"))
	}
	sim.Test(t, l.simulation(1), func(t *testing.T, c *sim.Cluster) {
		l.does(t, c.Node(0), "x", "after")
		time.Sleep(time.Minute)
		l.wants(t, c.Node(0), "x", 1)
	})
}

func TestInterceptorRunsHandlerTwice(t *testing.T) {
	l := newLab(t)
	cfg := l.simulation(1)
	cfg.Node = func(_ int, cfg *node.Config) {
		cfg.Interceptors.Server = []rpc.ServerInterceptor{func(ctx context.Context, _ *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
			_, _ = next(ctx, req)
			return next(ctx, req)
		}}
	}
	sim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) { l.wants(t, c.Node(0), l.funded(t, c.Node(0), 1)[0], 10) })
}

// A mailbox takes longer than a move may. The entity moves all the same, and what waited follows.
func TestBacklogMoves(t *testing.T) {
	l := newLab(t)
	l.acts["work"] = func(ctx *entity.Context, _ *node.Node, a *Account) (string, error) {
		select {
		case <-ctx.Done():
			return "", ctx.Err()
		case <-time.After(70 * time.Millisecond):
			a.Balance++
			return "", nil
		}
	}
	sim.Test(t, l.simulation(2), func(t *testing.T, c *sim.Cluster) {
		key := l.funded(t, c.Node(1), 1)[0]
		var calls sync.WaitGroup
		var done atomic.Int64
		for range 200 {
			calls.Go(func() {
				if _, err := l.do.Call(t.Context(), c.Node(0), key, new("work"), rpc.Timeout(time.Minute)); err == nil {
					done.Add(1)
				}
			})
		}
		time.Sleep(time.Second)
		if err := c.Stop(1); err != nil {
			t.Error(err)
		}
		calls.Wait()
		if l.wants(t, c.Node(0), key, 5+int(done.Load())); done.Load() < 199 {
			t.Errorf("%d of 200 calls have succeeded; only the one that ran may fail", done.Load())
		}
	})
}

// Handlers that never return cost their own entities only, in however many partitions they are.
func TestStuckEntitiesSpareOthers(t *testing.T) {
	l := newLab(t)
	l.acts["stuck"] = func(_ *entity.Context, n *node.Node, _ *Account) (string, error) { <-n.Done(); return "", nil }
	sim.Test(t, l.simulation(2), func(t *testing.T, c *sim.Cluster) {
		keys := l.funded(t, c.Node(1), 100)
		for _, key := range keys[:50] {
			if err := l.do.Send(t.Context(), c.Node(0), key, new("stuck")); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		_ = c.Stop(1) // it says that calls were cut short
		for _, key := range keys[50:] {
			l.wants(t, c.Node(0), key, 5)
		}
	})
}

// takenOver waits until a next owner answers the first node for a key whose owner is cut off.
func (l *lab) takenOver(t *testing.T, c *sim.Cluster, key string) {
	t.Helper()
	c.Eventually(t, time.Minute, func() error {
		_, err := l.do.Call(t.Context(), c.Node(0), key, new("read"), rpc.Timeout(time.Second))
		return err
	})
}

// What a next owner had during a takeover does not come back when the owner crashes later.
func TestTakeoverLeavesNothing(t *testing.T) {
	for name, test := range map[string]struct {
		store entity.Store
		later time.Duration
		want  int
	}{"stored": {new(entity.Memory), 20 * time.Second, 106}, "in memory": {nil, 3 * time.Minute, 0}} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t, entity.Takeovers())
			l.store = test.store
			l.acts["after"] = func(ctx *entity.Context, _ *node.Node, a *Account) (string, error) {
				a.Balance++
				return fmt.Sprint(ctx.Info().Failover), l.add.After(ctx, time.Hour, nil)
			}
			sim.Test(t, l.simulation(3), func(t *testing.T, c *sim.Cluster) {
				key := l.funded(t, c.Node(2), 1)[0]
				c.Isolate(2)
				l.takenOver(t, c, key)
				if l.does(t, c.Node(0), key, "after") != "true" {
					t.Fatal("no takeover")
				}
				c.Heal()
				time.Sleep(test.later)
				l.adds(c.Node(0), key, 100)
				c.Crash(2)
				c.MustConverge(t, time.Minute)
				l.wants(t, c.Node(0), key, test.want)
				if test.store == nil && !strings.Contains(l.log.String(), "during a takeover are lost") {
					t.Error("the log does not say that a timer is lost")
				}
			})
		})
	}
}

// A next owner changes a stored entity, and crashes before it can tell the owner.
func TestNextOwnerCrashesUntold(t *testing.T) {
	l := newLab(t)
	l.store = new(entity.Memory)
	l.acts["set"] = func(_ *entity.Context, n *node.Node, a *Account) (string, error) {
		a.Balance = 100
		return n.Name(), nil
	}
	sim.Test(t, l.simulation(3), func(t *testing.T, c *sim.Cluster) {
		keys := l.funded(t, c.Node(2), 2)
		key := keys[0]
		c.Isolate(2)
		l.takenOver(t, c, key)
		next := 0
		if l.does(t, c.Node(0), key, "set") != c.Node(0).Name() {
			next = 1
		}
		c.Crash(next)
		c.Heal()
		c.MustConverge(t, time.Minute)
		time.Sleep(time.Second)
		l.wants(t, c.Node(2), key, 100)
		if err := c.Stop(2); err != nil { // the other entity moves without its state
			t.Error(err)
		}
		l.wants(t, c.Node(1-next), keys[1], 5)
	})
}

// An owner that was given up for dead has never lost its keys by its own table. It still learns
// what was stored meanwhile.
func TestThawedOwnerLoadsAgain(t *testing.T) {
	l := newLab(t)
	l.store = new(entity.Memory)
	sim.Test(t, l.simulation(3), func(t *testing.T, c *sim.Cluster) {
		key := l.funded(t, c.Node(2), 1)[0]
		c.Pause(2)
		time.Sleep(40 * time.Second)
		l.adds(c.Node(0), key, 100)
		c.Resume(2)
		c.MustConverge(t, time.Minute)
		time.Sleep(4 * time.Second)
		l.wants(t, c.Node(2), key, 105)
	})
}

// Near the memory limit, the entities leave that were idle for longest.
func TestMemoryIsShort(t *testing.T) {
	l := newLab(t)
	l.store = new(entity.Memory)
	sim.Test(t, l.simulation(1), func(t *testing.T, c *sim.Cluster) {
		n := c.Node(0)
		keys := l.funded(t, n, 10)
		time.Sleep(time.Minute)
		l.wants(t, n, keys[0], 5)
		if active := l.active(n); len(active) != 10 {
			t.Errorf("without a limit: %v", active)
		}
		runtime.GC()
		limit := debug.SetMemoryLimit(1)
		defer debug.SetMemoryLimit(limit)
		c.Eventually(t, 2*time.Second, func() error {
			if active := l.active(n); len(active) != 1 || active[0] != keys[0] {
				return fmt.Errorf("with a limit: %v", active)
			}
			return nil
		})
		debug.SetMemoryLimit(limit)
		l.wants(t, n, keys[9], 5)
	})
}
