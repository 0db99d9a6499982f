//go:build process && linux && long

package mesh

import (
	"cmp"
	"math"
	"os"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/tests/fixture"
)

// TestWordList routes every word of a dictionary through five processes. No call may fail, and the
// keys must be spread evenly. WORDS overrides the path of the dictionary.
func TestWordList(t *testing.T) {
	const nodes = 5
	path := cmp.Or(os.Getenv("WORDS"), "/usr/share/dict/american-english")
	words, err := os.ReadFile(path)
	if err != nil {
		t.Fatalf("%v; install the package wamerican", err)
	}
	dev := fixture.StartDev(t, t.TempDir(), nodes)
	report := fixture.DecodeJSON[struct {
		Total, Failed int
		PerNode       map[string]int `json:"per_node"`
	}](t, fixture.MustExecute(t, fixture.Meshnode(t), "route", "--keys", path, "--addr", dev.Addr, "-o", "json"))

	t.Logf("%d keys, %d failed", report.Total, report.Failed)
	if want := strings.Count(string(words), "\n"); report.Total != want || report.Failed != 0 || len(report.PerNode) != nodes {
		t.Errorf("got %+v, want %d keys on %d nodes and no failures", report, want, nodes)
	}
	// The table limits a node to its fair share of partitions plus 5 %. Keys are a random sample of
	// the partitions, so allow four more standard deviations.
	fair := float64(report.Total) / nodes
	limit := 1.05*fair + 4*math.Sqrt(fair)
	for name, keys := range report.PerNode {
		t.Logf("%s: %d keys, %.3f times its fair share", name, keys, float64(keys)/fair)
		if float64(keys) > limit {
			t.Errorf("%s has more than %.0f keys", name, limit)
		}
	}
}
