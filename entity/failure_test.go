package entity_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// simulation returns the configuration of a small simulated cluster that serves the harness's kind.
func (h *harness) simulation(nodes int) sim.Config {
	h.actions["read"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) { return fmt.Sprint(a.Balance), nil }
	return sim.Config{
		Nodes: nodes, Seed: 1, Profile: membership.LAN, Table: router.Params{Partitions: 32}, Logger: zerolog.New(&h.log),
		Setup: func(_ int, n *node.Node) { h.serve(n) },
	}
}

// act runs the named action and returns its result.
func (h *harness) act(t *testing.T, n *node.Node, key, act string) string {
	t.Helper()
	got, err := h.do.Call(t.Context(), n, key, &act, rpc.Timeout(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	return *got
}

// wantBalance fails the test unless an entity has the balance. It does not write.
func (h *harness) wantBalance(t *testing.T, n *node.Node, key string, balance int) {
	t.Helper()
	if got := h.act(t, n, key, "read"); got != fmt.Sprint(balance) {
		t.Errorf("entity %s has %s; want %d", key, got, balance)
	}
}

// fundedKeys returns keys that a node owns, each with a balance of 5.
func (h *harness) fundedKeys(t *testing.T, owner *node.Node, count int) (keys []string) {
	h.t = t
	for i := 0; len(keys) < count; i++ {
		if key := fmt.Sprint(i); ownedBy(owner, key) {
			h.deposit(owner, key, 5)
			keys = append(keys, key)
		}
	}
	return keys
}

func TestIdleKeepsActiveEntities(t *testing.T) {
	t.Parallel()
	h := newHarness(t, entity.Idle(time.Second))
	testsim.Test(t, h.simulation(1), func(t *testing.T, c *sim.Cluster) {
		key := h.fundedKeys(t, c.Node(0), 1)[0]
		for range 10 {
			time.Sleep(900 * time.Millisecond)
			h.wantBalance(t, c.Node(0), key, 5)
		}
	})
}

// A timer runs once even if it panics. One that is still set does not keep its node in memory.
func TestTimerThatPanics(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	var rings atomic.Int64
	h.actions["ring"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) {
		a.Balance++
		rings.Add(1)
		panic("no")
	}
	h.actions["after"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
		_ = h.add.SetTimer(ctx, h.add.Name(), entity.After(24*time.Hour), nil)
		return "", h.do.SetTimer(ctx, h.do.Name(), entity.After(time.Second), new("ring"))
	}
	testsim.Test(t, h.simulation(1), func(t *testing.T, c *sim.Cluster) {
		h.act(t, c.Node(0), "x", "after")
		time.Sleep(time.Minute)
		if h.wantBalance(t, c.Node(0), "x", 0); rings.Load() != 1 {
			t.Errorf("it ran %d times", rings.Load())
		}
	})
}

func TestInterceptorRunsHandlerTwice(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	cfg := h.simulation(1)
	cfg.Node = func(_ int, cfg *node.Config) {
		cfg.Interceptors.Server = []rpc.ServerInterceptor{func(ctx context.Context, _ *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
			_, _ = next(ctx, req)
			return next(ctx, req)
		}}
	}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) { h.wantBalance(t, c.Node(0), h.fundedKeys(t, c.Node(0), 1)[0], 10) })
}

// An entity moves even if draining its mailbox would take too long. Queued calls follow it.
func TestQueuedCallsFollowHandoff(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.actions["work"] = func(ctx *entity.Context, _ *node.Node, a *Account) (string, error) {
		select {
		case <-ctx.Done():
			return "", ctx.Err()
		case <-time.After(70 * time.Millisecond):
			a.Balance++
			return "", nil
		}
	}
	testsim.Test(t, h.simulation(2), func(t *testing.T, c *sim.Cluster) {
		key := h.fundedKeys(t, c.Node(1), 1)[0]
		var calls sync.WaitGroup
		var done atomic.Int64
		for range 200 {
			calls.Go(func() {
				if _, err := h.do.Call(t.Context(), c.Node(0), key, new("work"), rpc.Timeout(time.Minute)); err == nil {
					done.Add(1)
				}
			})
		}
		time.Sleep(time.Second)
		if err := c.Stop(1); err != nil {
			t.Error(err)
		}
		calls.Wait()
		if h.wantBalance(t, c.Node(0), key, 5+int(done.Load())); done.Load() < 199 {
			t.Errorf("%d of 200 calls have succeeded; only the one that ran may fail", done.Load())
		}
	})
}

// Handlers that never return lose no committed state, however many partitions they are in.
func TestStuckHandlersDoNotBlockHandoff(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.actions["stuck"] = func(_ *entity.Context, n *node.Node, _ *Account) (string, error) { <-n.Done(); return "", nil }
	testsim.Test(t, h.simulation(2), func(t *testing.T, c *sim.Cluster) {
		keys := h.fundedKeys(t, c.Node(1), 100)
		for _, key := range keys[:50] {
			if err := h.do.Notify(t.Context(), c.Node(0), key, new("stuck")); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		_ = c.Stop(1) // it says that calls were cut short
		for _, key := range keys {
			h.wantBalance(t, c.Node(0), key, 5)
		}
	})
}

// awaitTakeover waits until a fallback owner serves a key whose owner is unreachable.
func (h *harness) awaitTakeover(t *testing.T, c *sim.Cluster, key string) {
	t.Helper()
	c.Eventually(t, time.Minute, func() error {
		_, err := h.do.Call(t.Context(), c.Node(0), key, new("read"), rpc.Timeout(time.Second))
		return err
	})
}

// State left from a takeover is not revived when the owner crashes later.
func TestTakeoverStateExpires(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		create func(testing.TB, ...entity.Option) *harness
		later  time.Duration
		want   int
		opts   []entity.Option
	}{"durable": {newDurableHarness, 20 * time.Second, 106, nil}, "in memory": {newHarness, 3 * time.Minute, 0, []entity.Option{entity.Takeovers()}}} {
		t.Run(name, func(t *testing.T) {
			h := test.create(t, test.opts...)
			h.actions["after"] = func(ctx *entity.Context, _ *node.Node, a *Account) (string, error) {
				a.Balance++
				return fmt.Sprint(isFailover(ctx)), h.add.SetTimer(ctx, h.add.Name(), entity.After(time.Hour), nil)
			}
			testsim.Test(t, h.simulation(3), func(t *testing.T, c *sim.Cluster) {
				key := h.fundedKeys(t, c.Node(2), 1)[0]
				c.Isolate(2)
				h.awaitTakeover(t, c, key)
				if h.act(t, c.Node(0), key, "after") != "true" {
					t.Fatal("no takeover")
				}
				c.Heal()
				time.Sleep(test.later)
				h.deposit(c.Node(0), key, 100)
				c.Crash(2)
				c.MustConverge(t, time.Minute)
				h.wantBalance(t, c.Node(0), key, test.want)
				if h.store == nil && !strings.Contains(h.log.String(), "during a takeover dropped") {
					t.Error("the log does not say that a timer is lost")
				}
			})
		})
	}
}

// A fallback owner writes a durable entity and crashes. The owner still sees the write.
func TestFallbackOwnerCrashesAfterWriting(t *testing.T) {
	t.Parallel()
	h := newDurableHarness(t)
	h.actions["set"] = func(_ *entity.Context, n *node.Node, a *Account) (string, error) {
		a.Balance = 100
		return n.Name(), nil
	}
	testsim.Test(t, h.simulation(3), func(t *testing.T, c *sim.Cluster) {
		keys := h.fundedKeys(t, c.Node(2), 2)
		key := keys[0]
		c.Isolate(2)
		h.awaitTakeover(t, c, key)
		next := 0
		if h.act(t, c.Node(0), key, "set") != c.Node(0).Name() {
			next = 1
		}
		c.Crash(next)
		c.Heal()
		c.MustConverge(t, time.Minute)
		time.Sleep(time.Second)
		h.wantBalance(t, c.Node(2), key, 100)
		if err := c.Stop(2); err != nil { // the other entity moves without its state
			t.Error(err)
		}
		h.wantBalance(t, c.Node(1-next), keys[1], 5)
	})
}

// An owner that was wrongly declared dead never sees its keys move, but still reloads them.
func TestResumedOwnerReloads(t *testing.T) {
	t.Parallel()
	h := newDurableHarness(t)
	testsim.Test(t, h.simulation(3), func(t *testing.T, c *sim.Cluster) {
		key := h.fundedKeys(t, c.Node(2), 1)[0]
		c.Pause(2)
		time.Sleep(40 * time.Second)
		h.deposit(c.Node(0), key, 100)
		c.Resume(2)
		c.MustConverge(t, time.Minute)
		h.wantBalance(t, c.Node(2), key, 105)
	})
}
