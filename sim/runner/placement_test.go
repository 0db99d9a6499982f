package runner

import (
	"slices"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/sim/scenario"
)

func TestPlansAndRolloutsMoveTheLoad(t *testing.T) {
	s, err := scenario.Parse(strings.NewReader(`
name: placed
nodes: 4
profile: local
duration: 24s
partitions: 256
versions: [v1, v2]
workload: {rate: 30, writes: 0.3}
timeline:
  - {at: 1s, do: link, nodes: 3, link: {no-tcp: true}, for: 200ms}
  - {at: 1s, do: plan, nodes: 3, to: 3}
  - {at: 4s, do: partition, nodes: 1/2, for: 4s}
  - {at: 5s, do: plan, nodes: [first, last]}
  - {at: 6s, do: rollout, nodes: 0-1, version: v2, percent: 100}
  - {at: 13s, do: power-off, nodes: all, for: 1s}
`))
	if err != nil {
		t.Fatal(err)
	}
	r, err := Run(s, Options{})
	if err != nil {
		t.Fatal(err)
	}
	if !r.Held() {
		t.Errorf("broken: %+v", r.Broken)
	}
	from, _ := slices.BinarySearch(r.Series.T, r.Faults[0].AtS)
	to, _ := slices.BinarySearch(r.Series.T, r.Faults[2].AtS)
	if slices.Max(r.Series.Tables[from:to]) != 2 || slices.Max(r.Series.Moved[from:to]) == 0 {
		t.Errorf("a plan that one node had first: tables %v, moved %v", r.Series.Tables[from:to], r.Series.Moved[from:to])
	}
	for name, canary := range map[string]bool{"n000": false, "n001": true, "n002": false, "n003": true} {
		if servesAtEnd := len(r.Load[name]) > 21/scenario.LoadStep; servesAtEnd != canary {
			t.Errorf("%s executed %v calls; canary: %t", name, r.Load[name], canary)
		}
	}
}
