//go:build !wasip1

package sim

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/simulation/simtime"
)

// SeedVariable is the environment variable that sets the seed of every Test.
const SeedVariable = "MESHNODE_SIM_SEED"

// startTimeout is how long Test waits for its nodes to start, in virtual time.
const startTimeout = 5 * time.Minute

// Test runs f in virtual time, on a cluster whose nodes have started. If the test fails, it prints
// the seed and the command that repeats the run. When f returns, Test ends the cluster. It fails
// the test if a process has left goroutines behind, or if a call leaves an entity with a state that
// would not survive a move (see entity.CheckState).
//
// f and the goroutines that it starts must obey the rules of package testing/synctest: no blocking
// on real sockets or files, and no channels made outside of f.
//
// With the race detector, the process uses one processor while Test runs, as more of them can crash
// the detector in virtual time (golang/go issue 76691).
func Test(t *testing.T, cfg Config, f func(t *testing.T, c *Cluster)) {
	t.Helper()
	cfg.Seed = seedOf(t, cfg.Seed)
	defer func() {
		if t.Failed() {
			t.Log(again(t, cfg.Seed))
		}
	}()
	var left []string
	defer func() { // deferred here, so that the reported line is the caller's
		t.Helper()
		for _, one := range left {
			t.Error("left behind: " + one)
		}
	}()
	w := simtime.Watch(cfg.Stall, func(s *simtime.Stalled) { panic(s.Error() + "\n" + string(s.Stacks)) })
	defer w.Stop()
	simtime.Test(t, func(t *testing.T) {
		defer w.Pulse()()
		var fault atomic.Pointer[error] // the first that a node reports
		cfg.failTest = func(err error) { fault.CompareAndSwap(nil, &err) }
		c, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer func() {
			if left = c.finish(); c.tracer.failed() != nil {
				t.Error(c.tracer.failed())
			}
			if err := fault.Load(); err != nil {
				t.Error(*err)
			}
		}()
		ctx, cancel := context.WithTimeout(t.Context(), startTimeout)
		defer cancel()
		if err := c.Start(ctx); err != nil {
			t.Fatal(err)
		}
		if _, err := c.WaitConverged(ctx); err != nil {
			t.Fatal(err)
		}
		returned := false
		defer func() { // a panic ends the process before the test's log is printed
			if !returned && !t.Failed() && !t.Skipped() {
				fmt.Fprintln(os.Stderr, again(t, cfg.Seed))
			}
		}()
		f(t, c)
		returned = true
	})
}

// again returns a message with the command that repeats a simulation.
func again(t *testing.T, seed uint64) string {
	return fmt.Sprintf("simulation with seed %d; again: %s=%d go test -count=1 -run '^%s$'", seed, SeedVariable, seed, t.Name())
}

// seedOf returns the seed of a test. It comes from the environment, else from the test's
// configuration, else it is different each time.
func seedOf(t *testing.T, seed uint64) uint64 {
	t.Helper()
	if text := os.Getenv(SeedVariable); text != "" {
		fixed, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatalf("%s=%q: want a number", SeedVariable, text)
		}
		return fixed
	}
	if seed == 0 {
		seed = uint64(time.Now().UnixNano()) % 1_000_000_007
	}
	return seed
}

// leftoverGrace is how long goroutines may outlive their process.
const leftoverGrace = 2 * time.Minute

// finish closes a test's cluster and returns what its processes have left behind.
func (c *Cluster) finish() []string {
	c.Close()
	grace := leftoverGrace + 2*c.cfg.Profile.DetectionTime(c.Len())
	time.Sleep(grace)
	return c.Leftovers(grace)
}

// MustConverge is WaitConverged with a limit in virtual time. It fails the test if the limit is
// exceeded.
func (c *Cluster) MustConverge(t *testing.T, within time.Duration) time.Duration {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), within)
	defer cancel()
	took, err := c.WaitConverged(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return took
}

// Eventually waits until cond returns nil. If that takes longer than within, in virtual time, it
// fails the test with cond's last error.
func (c *Cluster) Eventually(t *testing.T, within time.Duration, cond func() error) {
	t.Helper()
	end := time.Now().Add(within)
	for {
		err := cond()
		if err == nil {
			return
		}
		if !time.Now().Before(end) {
			t.Fatal(fmt.Errorf("still after %v: %w", within, err))
		}
		time.Sleep(convergePoll)
	}
}
