package runner

import (
	"math"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/sim/scenario"
)

func summaryOf(t *testing.T, timeline string) scenario.Summary {
	t.Helper()
	s, err := scenario.Parse(strings.NewReader("{name: known, nodes: 4, duration: 70s, workload: {rate: 50, keys: {count: 10}, writes: 0.5}, timeline: [" + timeline + "]}"))
	if err != nil {
		t.Fatal(err)
	}
	r, err := Run(s, Options{})
	if err != nil {
		t.Fatal(err)
	}
	sum := r.Summary
	calls := 0
	for _, n := range sum.ByCode {
		calls += n
	}
	if share := float64(sum.ByCode["OK"]) / float64(calls); uint64(calls) != sum.Calls || math.Abs(share-sum.Availability) > 1e-9 {
		t.Errorf("an availability of %v in %d calls contradicts the codes %v", sum.Availability, sum.Calls, sum.ByCode)
	}
	return sum
}

func TestFiguresWithoutFaults(t *testing.T) {
	sum := summaryOf(t, "")
	if sum.ConvergenceS != nil || sum.DetectionS != nil || sum.MovedPartitions != 0 || sum.SplitKeys != 0 || sum.Availability != 1 {
		t.Errorf("nothing has happened, but the summary is %+v", sum)
	}
}

// Each side serves all ten keys, and the table is the same before and afterwards.
func TestFiguresOfAPartition(t *testing.T) {
	sum := summaryOf(t, "{at: 2s, do: partition, nodes: 0-1, for: 60s}")
	if sum.SplitKeys != 10 || sum.MovedNet != 0 || int(sum.MovedPartitions) < sum.Partitions*9/10 {
		t.Errorf("want 10 split keys, and partitions that move away and back; got %+v", sum)
	}
}

// The keys of a crashed node move, but never have two owners.
func TestFiguresOfACrash(t *testing.T) {
	sum := summaryOf(t, "{at: 2s, do: crash, nodes: n003}")
	if share := float64(sum.MovedPartitions) / float64(sum.Partitions); sum.SplitKeys != 0 || share < 0.2 || share > 0.3 {
		t.Errorf("want no split key, and a quarter of the partitions moved; got %+v", sum)
	}
}
