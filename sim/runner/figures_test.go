package runner

import (
	"math"
	"testing"

	"github.com/meshnode/meshnode/sim/scenario"
)

// runKnown runs 50 calls a second for 70 s, on four nodes. A remote call takes 4 + 5 + 4 ms.
func runKnown(t *testing.T, timeline string, set ...string) *scenario.Result {
	t.Helper()
	s, err := scenario.ParseWith([]byte(`{name: known, nodes: 4, duration: 70s, link: {latency: 4ms},
  workload: {rate: 50, keys: {count: 10}, writes: 0.5, work: 5ms}, timeline: [`+timeline+"]}"), set)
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
	return r
}

func checkFigure(t *testing.T, name string, got, want, tolerance float64) {
	t.Helper()
	if math.Abs(got-want) > tolerance {
		t.Errorf("%s is %v; want %v ± %v", name, got, want, tolerance)
	}
}

// timeUntil returns the seconds from a time until a series has a value.
func timeUntil(r *scenario.Result, from float64, series []int, value int) float64 {
	for i, at := range r.Series.T {
		if at >= from && series[i] == value {
			return at - from
		}
	}
	return math.Inf(1)
}

func TestFiguresWithoutFaults(t *testing.T) {
	r := runKnown(t, "")
	sum := r.Summary
	events := sum.MovedPartitions + sum.Failovers + uint64(sum.SplitKeys+sum.FalsePositives+sum.Abandoned)
	if sum.ConvergenceS != nil || sum.DetectionS != nil || events != 0 || sum.Availability != 1 {
		t.Errorf("nothing has happened, but the summary is %+v", sum)
	}
	checkFigure(t, "the number of calls", float64(sum.Calls), 50*70, 200)
	checkFigure(t, "p50", sum.P50Ms, 13, 0.1)
	checkFigure(t, "p99", sum.P99Ms, 13, 0.1)
	checkFigure(t, "the first agreement", sum.JoinS, r.VirtualS-70, 0.2)
	start := runKnown(t, "", "duration=10s")
	laterPackets := sum.PacketsPerNode*r.VirtualS - start.Summary.PacketsPerNode*start.VirtualS
	checkFigure(t, "packets per node", laterPackets/60, 3, 0.2) // a ping and an ack a second, and a packet to each of the 3 peers in 3 s
	checkFigure(t, "bytes per packet", sum.GossipBytesPerNode/sum.PacketsPerNode, 100, 60)
	const remoteCallsPerNode = 50 * 0.75 / 4
	checkFigure(t, "bytes per call", sum.MeshBytesPerNode/remoteCallsPerNode, 100, 60)
}

// Each side serves all ten keys, and the table is the same before and afterwards.
func TestFiguresOfAPartition(t *testing.T) {
	r := runKnown(t, "{at: 2s, do: partition, nodes: 0-1, for: 60s}")
	sum := r.Summary
	if sum.SplitKeys != 10 || sum.MovedNet != 0 || int(sum.MovedPartitions) < sum.Partitions*9/10 || sum.ConvergenceS.N != 1 {
		t.Errorf("want 10 split keys, one recovery, and partitions that move away and back; got %+v", sum)
	}
	checkFigure(t, "convergence", sum.ConvergenceS.P50, timeUntil(r, r.Faults[0].UntilS, r.Series.Tables, 1), 0.1)
}

// The keys of a crashed node move, but never have two owners.
func TestFiguresOfACrash(t *testing.T) {
	r := runKnown(t, "{at: 2s, do: crash, nodes: n003}")
	sum := r.Summary
	if sum.SplitKeys != 0 || sum.FalsePositives != 0 || sum.Failovers == 0 {
		t.Errorf("want failovers, but no split key and no false positive; got %+v", sum)
	}
	checkFigure(t, "the share of moved partitions", float64(sum.MovedPartitions)/float64(sum.Partitions), 0.25, 0.05)
	checkFigure(t, "the first detection", sum.FirstDetectionS.P50, timeUntil(r, r.Faults[0].AtS, r.Series.SeenMin, 3), 0.01)
	checkFigure(t, "the detection", sum.DetectionS.P50, timeUntil(r, r.Faults[0].AtS, r.Series.SeenMax, 3), 0.01)
}
