package runner

import (
	"fmt"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/sim/scenario"
)

const quick = `
name: quick
nodes: 6
profile: local
duration: 20s
partitions: 1024
workload:
  rate: 30
  writes: 0.3
timeline:
  - {at: 3s, do: crash, nodes: 2, for: 6s}
  - {at: 12s, do: partition, nodes: 1/2, for: 4s}
`

// A run with a crash and a partition holds its invariants, and measures what happened.
func TestCrashAndPartition(t *testing.T) {
	s, err := scenario.Parse(strings.NewReader(quick))
	if err != nil {
		t.Fatal(err)
	}
	r, err := Run(s, Options{})
	if err != nil {
		t.Fatal(err)
	}
	if u := r.Summary; len(r.Broken) > 0 || u.Calls < 400 || u.DetectionS == nil || u.MovedPartitions == 0 {
		t.Errorf("broken: %+v; summary: %+v", r.Broken, u)
	}
}

func sprint(s *scenario.Spread) string { return fmt.Sprintf("%.2f/%.2f/%.2f", s.Min, s.P50, s.Max) }
