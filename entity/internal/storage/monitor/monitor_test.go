package monitor

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/entity/internal/checks/faultstore"
	"github.com/meshnode/meshnode/entity/internal/storage/agreement"
	"github.com/meshnode/meshnode/entity/internal/storage/storeclient"
	"github.com/meshnode/meshnode/entity/store"
)

type loneStorage struct{}

func (loneStorage) SetStore(agreement.StoreState) {}
func (loneStorage) FailIfTooOld(int, error)       {}
func (loneStorage) StoreID() uint64               { return 0 }
func (loneStorage) ClusterVersion() int           { return 0 }
func (loneStorage) Refusal(string) string         { return "" }

// Loads and commits queue without bound behind the batches that wait at the gate.
func TestOperationsAtTheClosedGateShareAFailedCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stalled := faultstore.New(store.NewMemory(), 1)
		stalled.Set(faultstore.Faults{Stalled: true})
		m := &monitor{client: storeclient.New(t.Context(), stalled, zerolog.Nop()), storage: loneStorage{}, lock: make(chan struct{}, 1)}

		began := time.Now()
		var operations sync.WaitGroup
		for range 16 {
			operations.Go(func() {
				if err := m.gate(t.Context()); !errors.Is(err, store.ErrUnavailable) {
					t.Errorf("got %v", err)
				}
			})
		}
		operations.Wait()
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("the last operation has waited for %v; want at most two timeouts", took)
		}
	})
}

// If one member reports a fast store too early, the members whose checks still time out become unready.
func TestStoreStaysSlowUntilItsChecksHaveBeenQuickForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &monitor{}
		for i, check := range []struct {
			took time.Duration
			slow bool
		}{{0, false}, {slowCheck, true}, {0, true}, {slowCheck, true}, {0, true}, {0, false}} {
			time.Sleep(slowFor)
			if m.setSlow(check.took); m.state.Slow != check.slow {
				t.Errorf("after check %d: got Slow=%v", i, m.state.Slow)
			}
		}
	})
}
