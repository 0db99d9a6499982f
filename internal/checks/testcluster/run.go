package testcluster

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/sim/simtime"
)

// timeout limits each wait of a Cluster, and how long goroutines may outlive their test.
const timeout = time.Minute

// Run runs f in virtual time. The rules of package testing/synctest apply: f must not call t.Run or
// t.Parallel, block on real sockets, or use channels that were made outside. Time advances only
// while all goroutines wait, so a loop that makes local calls must sleep between them. Run fails
// if goroutines are left behind, and prints all stacks if virtual time stands still.
func Run(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	w := simtime.Watch(0, nil)
	defer w.Stop()
	simtime.Test(t, func(t *testing.T) {
		// Time stops after the last cleanup, and memberlist does not wait for its probes.
		t.Cleanup(func() { time.Sleep(timeout) })
		t.Cleanup(w.Pulse())
		f(t)
	})
}

// virtual reports whether the caller runs in virtual time, which starts in the year 2000.
func virtual() bool { return time.Now().Year() == 2000 }
