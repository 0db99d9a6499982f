package outagetest

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/checks/faultstore"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/rpc"
)

func TestCommitsOfTimedOutCallsAreNotSentAfterAnOutage(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		const (
			entities        = 45
			batchesInFlight = 3 * 5 // of all nodes
		)
		faults := faultstore.New(store.NewMemory(), 1)
		l := start(t, func() store.Store { return faults })
		add := func(key int, opts ...rpc.CallOption) (*int, error) {
			return l.add.Call(t.Context(), l.nodes[0], fmt.Sprint(key), new(false), opts...)
		}
		mustAdd := func(key int) int {
			count, err := add(key)
			if err != nil {
				t.Fatal(err)
			}
			return *count
		}
		for key := range entities {
			mustAdd(key)
		}

		// Each call finds its state in the cache. The first few send a batch each, and the others wait behind those.
		faults.Set(faultstore.Faults{Stalled: true})
		var calls sync.WaitGroup
		for key := range entities {
			calls.Go(func() { _, _ = add(key, rpc.Timeout(time.Second)) })
			time.Sleep(50 * time.Millisecond)
		}
		calls.Wait()
		ran := l.added.Load() - entities
		faults.Set(faultstore.Faults{})
		time.Sleep(time.Second)

		applied := 0
		for key := range entities {
			applied += mustAdd(key) - 2
		}
		if ran < 2*batchesInFlight || applied > batchesInFlight {
			t.Errorf("%d calls ran, and %d were applied after their timeout; want at most %d", ran, applied, batchesInFlight)
		}
	})
}
