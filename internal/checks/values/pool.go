package values

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// The pool of one node serves 200 calls a second.
const (
	poolSlots = 4
	poolWork  = 20 * time.Millisecond
)

var (
	// Work uses the pool.
	Work = rpc.NewMethod[struct{}, struct{}]("pool.Work", rpc.Idempotent(), rpc.Concurrency(poolSlots))
	// Burst makes its node start 300 calls of Work on the named node, and returns once one of them has succeeded.
	Burst = rpc.NewMethod[string, struct{}]("pool.Burst")
)

// ServePool registers Work and Burst. It fits sim.Config.Setup.
func ServePool(_ int, n *node.Node) {
	Work.Handle(n, func(context.Context, *struct{}) (*struct{}, error) {
		time.Sleep(poolWork)
		return nil, nil
	})
	Burst.Handle(n, func(_ context.Context, server *string) (*struct{}, error) {
		results := make(chan error, 300)
		for range cap(results) {
			go func() {
				_, err := Work.Call(context.Background(), n, nil, rpc.Peer(*server))
				results <- err
			}()
		}
		return nil, <-results
	})
}

// LoadPool calls Work on one node from the callers in turn, at a share of its capacity. It fails the test if a call fails, and
// returns the median latency.
func LoadPool(t *testing.T, callers []rpc.Caller, server string, load float64, duration time.Duration) time.Duration {
	t.Helper()
	gap := time.Duration(float64(poolWork) / poolSlots / load)
	latencies := make([]time.Duration, duration/gap)
	errs := make([]error, len(latencies))
	ticker := time.NewTicker(gap)
	defer ticker.Stop()
	var calls sync.WaitGroup
	for i := range latencies {
		began := <-ticker.C
		calls.Go(func() {
			_, errs[i] = Work.Call(t.Context(), callers[i%len(callers)], nil, rpc.Peer(server), rpc.Timeout(node.DefaultCallTimeout))
			latencies[i] = time.Since(began)
		})
	}
	calls.Wait()
	slices.Sort(latencies)
	median := latencies[len(latencies)/2]
	if errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil }); len(errs) > 0 {
		t.Errorf("%d of %d calls have failed, with a median of %v: %v", len(errs), len(latencies), median, errs[0])
	}
	return median
}

// Epochs returns the epochs of 1,000 keys.
func Epochs(t *testing.T, from rpc.Caller) (epochs []string) {
	t.Helper()
	for i := range 1000 {
		epoch, err := Epoch.Call(t.Context(), from, nil, rpc.Key(fmt.Sprint("key-", i)))
		if err != nil {
			t.Fatal(err)
		}
		epochs = append(epochs, *epoch)
	}
	return epochs
}

// Misses returns how many of those keys a cache that compares epochs has lost since Epochs returned before.
func Misses(t *testing.T, from rpc.Caller, before []string) (misses int) {
	t.Helper()
	for i, epoch := range Epochs(t, from) {
		if epoch != before[i] {
			misses++
		}
	}
	return misses
}
