package runner

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/sim/scenario"
	"github.com/meshnode/meshnode/sim/simnet"
)

// The mutants in promises.yaml and options.yaml rely on this search, from its first seed on.
func TestMeshKeepsItsPromises(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // as in the workers of sim fuzz, because it is faster
	seeds := testkit.Size([]uint64{}, []uint64{     // These find the mutants that few seeds do.
		89,                // suspicion-is-sent-once
		329,               // granter-uses-its-own-timeout
		419, 30, 148, 562, // late-answers-end-no-silence, notices-need-a-connection
		289, 242, // restart-forgets-leases
		44,                 // demotion-overrides-a-rollout
		147,                // refusal-proves-an-exit
		12, 12, 12, 12, 12, // any-member-may-damp, in seven runs of ten
	})
	for seed := range testkit.Size[uint64](1, 70) {
		if !slices.Contains(seeds, seed+1) {
			seeds = append(seeds, seed+1)
		}
	}
	for _, seed := range seeds {
		result, err := Run(scenario.RandomMesh(seed), Options{StopOnViolation: true})
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range result.Broken {
			t.Fatalf("seed %d broke %s: %s", result.Seed, v.Invariant, v.Detail)
		}
	}
}

// Clients return from a partition, and send their backlog through their contact nodes to a queue with little memory.
func TestBacklogOfReturningCallersFailsNoOtherCaller(t *testing.T) {
	text, _ := os.ReadFile("testdata/returning-callers.yaml")
	mustHold(t, text)
}

// Each outage alone is too short for a member to be dropped. The time between them is too short for a refutation.
func TestOutagesInQuickSuccessionCountAsOne(t *testing.T) {
	mustHold(t, []byte(`
name: two-outages
nodes: 3
duration: 20s
workload: {mesh: true, load: 0.2}
timeline:
- {at: 5s, do: isolate, nodes: 0, for: 3s, times: 2, every: 3.06s}
`))
}

// The sidecar leaves no path between the two servers. In one seed of four, a call fails before the next periodic sample of the links.
func TestLostPathSuspendsThePromisesAtOnce(t *testing.T) {
	for seed := range 12 {
		mustHold(t, fmt.Appendf(nil, `
name: no-path
seed: %d
nodes: 2
profile: local
duration: 2s
options: [rpc.Idempotent, rpc.CallPolicy.Retries=-1]
workload: {mesh: true, load: 0.05}
timeline:
- {at: 1.001s, do: sidecar, nodes: 0, for: 500ms}
`, seed+1))
	}
}

func mustHold(t *testing.T, text []byte) {
	t.Helper()
	s, err := scenario.ParseWith(text, nil)
	if err != nil {
		t.Fatal(err)
	}
	result, err := Run(s, Options{StopOnViolation: true})
	if err != nil {
		t.Fatal(err)
	}
	if !result.Held() {
		t.Error(result.Broken)
	}
}

// Each node first joins one other, so they can form separate groups. A broken merge shows in only one seed of seven.
func TestDistantNodesThatStartTogetherFormOneCluster(t *testing.T) {
	const nodes = 6
	for seed := range uint64(40) {
		result, err := Run(&scenario.Scenario{
			Name: "start", Seed: seed + 1, Nodes: nodes, Profile: membership.Local, Partitions: 16, Join: scenario.JoinName, Duration: 1,
			Link: scenario.Link{Latency: simnet.Constant(15 * time.Millisecond)},
		}, Options{})
		if err != nil {
			t.Fatal(err)
		}
		for i, tables := range result.Series.Tables {
			if tables > 1 && result.Series.SeenMax[i] < nodes {
				t.Fatalf("seed %d: two clusters serve after %v s", result.Seed, result.Series.T[i])
			}
		}
	}
}
