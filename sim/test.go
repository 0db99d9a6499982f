//go:build !wasip1

package sim

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/meshnode/meshnode/sim/simtime"
)

// seedEnv is the environment variable that sets the seed of every Test.
const seedEnv = "MESHNODE_SIM_SEED"

// startTimeout is how long Test waits for its nodes to start, in virtual time.
const startTimeout = 5 * time.Minute

// Test runs f in virtual time on a started, converged cluster, and closes the cluster when f
// returns. It fails the test if a node leaks goroutines or memory. A failing test prints its
// seed; set the environment variable MESHNODE_SIM_SEED to rerun with it.
//
// f and the goroutines that it starts must obey the rules of package testing/synctest: no blocking
// on real sockets or files, and no channels made outside of f. Time also stands still while a goroutine waits for a
// sync.Mutex, so do not hold one across a call. After Config.Stall, the test aborts and names both lines.
//
// With the race detector, the process uses one processor while Test runs, as more of them can crash
// the detector in virtual time (golang/go issue 76691).
func Test(t *testing.T, cfg Config, f func(t *testing.T, c *Cluster)) {
	t.Helper()
	cfg.Seed = seedOf(t, cfg.Seed)
	defer func() {
		if t.Failed() {
			t.Log(rerunHint(t, cfg.Seed))
		}
	}()
	var leaked []string
	defer func() { // deferred here, so that the reported line is the caller's
		t.Helper()
		for _, one := range leaked {
			t.Error("left behind: " + one)
		}
	}()
	w := simtime.Watch(cfg.Stall, nil)
	defer w.Stop()
	simtime.Test(t, func(t *testing.T) {
		defer w.Pulse()()
		c, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer func() {
			if leaked = c.finish(); c.tracer.failed() != nil {
				t.Error(c.tracer.failed())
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
		defer func() { // a panic exits the process before the test's log is printed
			if !returned && !t.Failed() && !t.Skipped() {
				fmt.Fprintln(os.Stderr, rerunHint(t, cfg.Seed))
			}
		}()
		f(t, c)
		returned = true
	})
}

func rerunHint(t *testing.T, seed uint64) string {
	return fmt.Sprintf("simulation with seed %d; again: %s=%d go test -count=1 -run '^%s$'", seed, seedEnv, seed, t.Name())
}

// seedOf returns the seed from the environment if set, else the configured seed if nonzero, else
// one derived from the clock.
func seedOf(t *testing.T, seed uint64) uint64 {
	t.Helper()
	if text := os.Getenv(seedEnv); text != "" {
		fixed, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatalf("%s=%q: want a number", seedEnv, text)
		}
		return fixed
	}
	if seed == 0 {
		seed = uint64(time.Now().UnixNano()) % 1_000_000_007
	}
	return seed
}

// leakGrace plus two detection times is how long goroutines may outlive their process.
const leakGrace = 2 * time.Minute

// finish closes a test's cluster and returns the leaks of its processes.
func (c *Cluster) finish() []string {
	c.Close()
	grace := leakGrace + 2*c.cfg.Profile.DetectionTime(c.Len())
	time.Sleep(grace)
	return c.leaks(grace)
}

// MustConverge is WaitConverged with a timeout in virtual time. It fails the test on timeout.
func (c *Cluster) MustConverge(t *testing.T, timeout time.Duration) time.Duration {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	took, err := c.WaitConverged(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return took
}

// Eventually polls cond until it returns nil. After timeout, in virtual time, it fails the test
// with cond's last error.
func (c *Cluster) Eventually(t *testing.T, timeout time.Duration, cond func() error) {
	t.Helper()
	end := time.Now().Add(timeout)
	for {
		err := cond()
		if err == nil {
			return
		}
		if !time.Now().Before(end) {
			t.Fatal(fmt.Errorf("still after %v: %w", timeout, err))
		}
		time.Sleep(convergePoll)
	}
}
