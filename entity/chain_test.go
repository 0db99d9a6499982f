package entity_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

func TestCycleThroughPlainMethods(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	hop := rpc.NewMethod[int, string]("plain.Hop") // calls itself, and the entity after the last hop
	var via func(*node.Node) rpc.Caller
	var dest rpc.CallOption
	h.actions["hop"] = func(ctx *entity.Context, n *node.Node, _ *Account) (string, error) {
		_, err := hop.Call(ctx, via(n), new(2), dest)
		return "", err
	}
	cfg := h.simulation(2)
	cfg.Setup = func(_ int, n *node.Node) {
		h.serve(n)
		hop.Handle(n, func(ctx context.Context, left *int) (*string, error) {
			if *left > 0 {
				return hop.Call(ctx, n, new(*left-1))
			}
			return h.do.RPC().Call(ctx, n, new("read"), rpc.Key("a"))
		})
	}
	sim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		client, err := c.Client(t.Context(), 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, via = range []func(*node.Node) rpc.Caller{
			func(n *node.Node) rpc.Caller { return n },
			func(*node.Node) rpc.Caller { return client }, // its first call is forwarded
		} {
			for _, dest = range []rpc.CallOption{rpc.Peer(c.Node(0).Name()), rpc.Peer(c.Node(1).Name()), rpc.Any("")} {
				start := time.Now()
				_, err := h.do.Call(t.Context(), c.Node(0), "a", new("hop"))
				if rpc.CodeOf(err) != rpc.FailedPrecondition || !strings.Contains(err.Error(), "account/a → account/a") || time.Since(start) > 200*time.Millisecond {
					t.Errorf("after %v: %v", time.Since(start), err)
				}
			}
		}
	})
}

// A goroutine that a handler starts without waiting for it may call the same entity.
func TestDetachedCallIsNoCycle(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		delay, turn time.Duration // before the goroutine calls, and before the turn completes
		timeout     time.Duration // of the goroutine's context; 0: none
		busy        bool          // another turn has the entity when the call arrives
	}{
		"after the turn":            {delay: time.Second},
		"during a later turn":       {delay: time.Second, busy: true},
		"during the turn":           {turn: time.Second},
		"with a longer timeout":     {turn: time.Second, timeout: 90 * time.Second},
		"with a shorter timeout":    {turn: 50 * time.Millisecond, timeout: time.Second},
		"behind a slow queued call": {delay: 10 * time.Millisecond, turn: 50 * time.Millisecond, timeout: 30 * time.Second, busy: true},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t)
			var result chan error
			h.actions["spawn"] = func(turn *entity.Context, n *node.Node, _ *Account) (string, error) {
				go func() {
					ctx, cancel := context.WithoutCancel(turn), func() {}
					if tc.timeout > 0 {
						ctx, cancel = context.WithTimeout(ctx, tc.timeout)
					}
					defer cancel()
					<-time.After(tc.delay)
					_, err := h.do.Call(ctx, n, "a", new("read"))
					result <- err
				}()
				<-time.After(tc.turn)
				return "", nil
			}
			h.actions["busy"] = func(ctx *entity.Context, n *node.Node, _ *Account) (string, error) {
				_, err := h.do.Call(ctx, n, "b", new("read"))
				<-time.After(4 * time.Second)
				return "", err
			}
			sim.Test(t, h.simulation(1), func(t *testing.T, c *sim.Cluster) {
				result = make(chan error, 1)
				_ = h.do.Notify(t.Context(), c.Node(0), "a", new("spawn"), rpc.Timeout(time.Minute))
				if tc.busy {
					h.act(t, c.Node(0), "a", "busy")
				}
				if err := <-result; err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// A handler that blocks on a cyclic call with a detached context gets the error before the timeout.
func TestCycleWithDetachedContext(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.actions["self"] = func(ctx *entity.Context, n *node.Node, _ *Account) (string, error) {
		_, err := h.do.Call(context.WithoutCancel(ctx), n, "a", new("read"))
		return "", err
	}
	sim.Test(t, h.simulation(1), func(t *testing.T, c *sim.Cluster) {
		if _, err := h.do.Call(t.Context(), c.Node(0), "a", new("self")); rpc.CodeOf(err) != rpc.FailedPrecondition {
			t.Error(err)
		}
	})
}
