//go:build process && linux

package rolling

import (
	"os"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fixture"
	"github.com/meshnode/meshnode/tests/workload"
)

func TestEmbeddedReleasesHandOverTheirState(t *testing.T) {
	old, next := fixture.WorkerAt(t, fixture.Baseline, "entityworker"), fixture.Worker(t, "entityworker")
	c := fixture.StartCluster(t, 2, fixture.Config{Worker: []string{old}})
	for round, program := range []string{next, next, old, old, old} {
		for i := range 200 {
			count, err := workload.Bump.Call(t.Context(), c.Node(0).Client(), new(1), rpc.Key(workload.CounterKey(i)))
			if fixture.Must(t, err); *count != round+1 {
				t.Fatalf("in round %d, a counter is at %d", round, *count)
			}
		}
		c.Worker = []string{program}
		c.Add()
		c.AwaitConverged()
		c.Node(0).Await("upgrade finalize", 0, "no store")
		c.Node(0).Terminate()
		c.Remove(c.Node(0))
	}
}

// A worker exits with an error if it starts a key that still runs.
func TestReleasesRunNoShardKeyTwice(t *testing.T) {
	old, next := fixture.WorkerAt(t, fixture.Baseline, "shardworker"), fixture.Worker(t, "shardworker")
	running := t.TempDir()
	c := fixture.StartCluster(t, 1, fixture.Config{Worker: []string{old}, Flags: []string{"-profile", "lan", "-running", running, "-keys", "300"}})
	c.Add()
	c.Add()
	c.AwaitConverged()
	for _, program := range []string{next, next, old, next, next, next, old, old} {
		c.Worker = []string{program}
		c.Add()
		c.Node(0).Terminate()
		c.Remove(c.Node(0))
		c.AwaitConverged()
		testkit.Eventually(t, testkit.Timeout, "three workers run all keys", func() bool {
			keys, _ := os.ReadDir(running)
			return len(keys) == 300 && len(c.Live()) == 3
		})
	}
}
