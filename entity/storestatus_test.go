package entity_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
)

// upgradable is a store that a later release can upgrade.
type upgradable struct {
	store.Store
	upgraded atomic.Bool
}

func (s *upgradable) Info(ctx context.Context) (store.Info, error) {
	if s.upgraded.Load() {
		return store.Info{}, fmt.Errorf("%w: too new", store.ErrIncompatible)
	}
	return s.Store.Info(ctx)
}

func TestNoNodeIsReadyOnAnIncompatibleStore(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		db := &upgradable{Store: store.NewMemory()}
		h.store = db
		awaitRefusal := func(n *node.Node, want bool) {
			t.Helper()
			testkit.Eventually(t, time.Minute, "the readiness of "+n.Name(), func() bool {
				ready, why := n.Healthy()
				return ready != want && strings.Contains(why, "too new") == want
			})
		}
		running := h.start("a")
		h.deposit(running, "k", 1)
		db.upgraded.Store(true)
		awaitRefusal(running, true)
		started := h.start("b")
		awaitRefusal(started, true)

		db.upgraded.Store(false)
		awaitRefusal(running, false)
		awaitRefusal(started, false)
		h.deposit(started, "k", 1)
	})
}
