package entity_test

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// After accepts requests up to the node's body limit.
func TestTimerWithLongRequest(t *testing.T) {
	t.Parallel()
	const limit = 64 << 10
	h := newHarness(t)
	longest := string(make([]byte, limit-3)) // a string of this length has a header of 3 bytes
	h.actions[longest] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) { a.Balance++; return "", nil }
	h.actions["after"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
		if err := h.do.SetTimer(ctx, h.do.Name(), entity.After(time.Second), &longest); err != nil {
			return "", err
		}
		return rpc.CodeOf(h.do.SetTimer(ctx, h.do.Name(), entity.After(time.Second), new(longest+"x"))).String(), nil
	}
	cfg := h.simulation(1)
	cfg.Node = func(_ int, cfg *node.Config) { cfg.Limits.Transport.MaxBody = limit }
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		if got := h.act(t, c.Node(0), "x", "after"); got != rpc.ResourceExhausted.String() {
			t.Errorf("After with one byte too many: %s", got)
		}
		time.Sleep(2 * time.Second)
		h.wantBalance(t, c.Node(0), "x", 1)
	})
}
