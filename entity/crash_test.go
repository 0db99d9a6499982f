package entity_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

// loadCounter counts loads of accounts. Nodes also poll the restore marker, at arbitrary times.
type loadCounter struct {
	store.Store
	states atomic.Int64
}

func (s *loadCounter) Load(ctx context.Context, reads []store.Read) ([]store.Value, error) {
	for _, r := range reads {
		if r.Entity.Kind == "account" && r.ID == "" {
			s.states.Add(1)
		}
	}
	return s.Store.Load(ctx, reads)
}

func TestCrashReloadsOnlyTheCrashedNodesEntities(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		counter := &loadCounter{Store: h.store}
		h.store = counter
		for i := range 5 {
			h.start(fmt.Sprint("n", i))
		}
		h.Agree()
		n, before := h.nodes[0], h.nodes[0].TableOf("account")
		for i := range 200 {
			h.deposit(n, fmt.Sprint(i), 1)
		}
		h.Crash("n4")
		h.Agree()
		counter.states.Store(0)
		moved := 0
		for i := range 200 {
			h.wantBalance(t, n, fmt.Sprint(i), 1)
			if p := before.Partition(fmt.Sprint(i)); before.Owner(p) != n.TableOf("account").Owner(p) {
				moved++
			}
		}
		if loads := int(counter.states.Load()); loads != moved || moved > 80 {
			t.Errorf("%d loads for %d moved keys", loads, moved)
		}
	})
}

// Even the first call of a process has an id, so it survives the crash of the owner.
func TestFirstCallSurvivesCrash(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		a, _, owner := h.start("a"), h.start("b"), h.start("c")
		h.Agree()
		key := h.fundedKeys(t, owner, 1)[0]
		h.Freeze("c")
		time.AfterFunc(time.Millisecond, func() { h.Crash("c") })
		if got := h.deposit(a, key, 1); got != 6 {
			t.Errorf("balance %d; want 6", got)
		}
	})
}

// With two nodes, nobody can confirm that the owner is down.
func TestTakeoverInClusterOfTwo(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		a, owner := h.start("a"), h.start("b")
		h.Agree()
		key := h.fundedKeys(t, owner, 1)[0]
		h.Crash("b")
		began := time.Now()
		if got := h.deposit(a, key, 1); got != 6 || time.Since(began) > 100*time.Millisecond {
			t.Errorf("balance %d after %v", got, time.Since(began))
		}
	})
}
