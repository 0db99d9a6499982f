package entity_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

func TestDelete(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, h *harness) {
		h.actions["delete"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) { ctx.Delete(); return "", nil }
		n := h.start("a")
		h.deposit(n, "x", 5)
		h.act(t, n, "x", "delete")
		if count := metric(n, ""); count != 0 {
			t.Errorf("left in memory: %v", count)
		}
		if got := h.deposit(n, "x", 1); got != 1 {
			t.Errorf("balance %d; want 1", got)
		}
	})
}

// Idle entities are evicted. Only durable ones keep their state.
func TestIdle(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, h *harness) {
		want := 1
		if h.store != nil {
			want = 6
		}
		n := h.start("a")
		h.deposit(n, "x", 5)
		testkit.Eventually(t, timeout, "it is evicted", func() bool {
			time.Sleep(100 * time.Millisecond) // virtual time is cheap, and a scrape is not
			return metric(n, "") == 0
		})
		if got := h.deposit(n, "x", 1); got != want {
			t.Errorf("%d; want %d", got, want)
		}
	}, entity.Idle(time.Second))
}

// At the limit, a node rejects new entities, or evicts one if the kind is durable.
func TestMaxEntities(t *testing.T) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		h := newHarness(t, entity.MaxEntities(10))
		n := h.start("a")
		for i := range 10 {
			h.deposit(n, fmt.Sprint(i), 1)
		}
		if _, err := h.add.Call(t.Context(), n, "one more", nil); rpc.CodeOf(err) != rpc.ResourceExhausted {
			t.Error(err)
		}
		h = newDurableHarness(t, entity.MaxEntities(10))
		n = h.start("b")
		for range 2 {
			for i := range 100 {
				h.deposit(n, fmt.Sprint(i), 1)
			}
		}
		if count := metric(n, ""); count != 10 {
			t.Errorf("%d in memory", count)
		}
		for i := range 100 {
			if got := h.deposit(n, fmt.Sprint(i), 1); got != 3 {
				t.Errorf("%d: %d", i, got)
			}
		}
	})
}
