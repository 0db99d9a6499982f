package scenario

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/pause"
	"github.com/meshnode/meshnode/membership"
)

// bound returns how long after the last fault all nodes must agree: the time to detect a death,
// plus the time for several attempts to rejoin.
func (r *run) bound() time.Duration { return r.scenario.bound(r.cluster.Len()) }

func (s *Scenario) bound(nodes int) time.Duration {
	if c := s.Expect.Converge; c > 0 {
		return c.D()
	}
	rejoin := 15 * time.Second
	switch s.Profile {
	case membership.WAN:
		rejoin = time.Minute
	case membership.Local:
		rejoin = 2 * time.Second
	}
	return s.Profile.DetectionTime(nodes) + 6*rejoin
}

// settle waits until all nodes agree or the bound has passed. So even after a short script, the run
// checks what must hold a while after the last fault.
func (r *run) settle(ctx context.Context) {
	for {
		since, calm := r.calm()
		over := time.Since(since) > r.bound()+2*r.series.step
		if !calm || over || r.series.agreedSince(since) && len(r.truth.undetected()) == 0 {
			return
		}
		if !pause.For(ctx, r.series.step) {
			return
		}
	}
}

// agreedSince reports whether all nodes have agreed in the calm that began at since.
func (s *sampler) agreedSince(since time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.calmFor.Equal(since)
}

// agreeSince records that all nodes agree in the calm that began at since. It reports whether this
// is the first time in that calm.
func (s *sampler) agreeSince(since time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	first := !s.calmFor.Equal(since)
	s.calmFor = since
	return first
}

// isAliveMissing reports whether a text from missing describes a live node that a table lacks.
func (r *run) isAliveMissing(what string) bool { return strings.Contains(what, " lacks ") }

// checkDetection checks how long it took until all nodes had noticed a crash.
func (r *run) checkDetection(name string, took float64) {
	most := r.scenario.Expect.Detect.D()
	if most == 0 {
		return
	}
	r.check.check(InvExpect, took <= most.Seconds(), "detect: the end of %s was noticed by all after %.2f s; want at most %v", name, took, most)
}

// expectations checks what the scenario expects of the whole run.
func (r *run) expectations(sum *Summary) {
	e := &r.scenario.Expect
	if e.Availability > 0 {
		r.check.check(InvExpect, sum.Availability >= e.Availability, "availability: %.5f of the calls were answered; want %v", sum.Availability, e.Availability)
	}
	if e.FalsePositives != nil {
		r.check.check(InvExpect, sum.FalsePositives <= *e.FalsePositives, "false-positives: %d; want at most %d", sum.FalsePositives, *e.FalsePositives)
	}
	if e.P99 > 0 {
		r.check.check(InvExpect, sum.P99Ms <= float64(e.P99.D().Milliseconds()), "p99: %.1f ms; want at most %v", sum.P99Ms, e.P99)
	}
	if e.Moved > 0 && sum.MovedRequired > 0 {
		moved := float64(sum.MovedPartitions) / float64(sum.MovedRequired)
		r.check.check(InvExpect, moved <= e.Moved, "moved: %.2f of what had to; want at most %v", moved, e.Moved)
	}
	if e.Converge > 0 && sum.ConvergenceS != nil {
		r.check.check(InvExpect, sum.ConvergenceS.Max <= e.Converge.D().Seconds(), "converge: %.2f s; want at most %v", sum.ConvergenceS.Max, e.Converge)
	}
}

// result assembles the Result of the run.
func (r *run) result() *Result {
	sum := r.summary()
	r.expectations(&sum)
	res := &Result{
		Scenario: r.scenario.Name, Story: r.scenario.Story, Seed: r.scenario.Seed, Nodes: r.scenario.Nodes,
		Profile: r.scenario.Profile.String(), VirtualS: r.virtual.Seconds(),
		Provenance: Provenance{Go: versions(), Replay: r.replay()}, Summary: sum, Series: r.series.series, Planted: r.scenario.Plant,
	}
	r.mu.Lock()
	res.Faults = r.faults
	r.mu.Unlock()
	if res.Faults == nil {
		res.Faults = []FaultRecord{}
	}
	res.Broken, res.Checked = r.check.report()
	res.TraceHash, res.Events = r.trace.result()
	return res
}

// replay returns the command that repeats the run.
func (r *run) replay() string {
	return fmt.Sprintf("meshnode sim %s --nodes %d --seed %d", r.scenario.Name, r.scenario.Nodes, r.scenario.Seed)
}

func (r *run) summary() Summary {
	w, s, t := r.work, r.series, r.tables
	w.mu.Lock()
	defer w.mu.Unlock()
	slices.Sort(w.millis)
	sum := Summary{
		MemberFigures: MemberFigures{
			JoinS: r.joinS, DetectionS: spread(s.detected), FirstDetectionS: spread(s.first),
			FalsePositives: t.falsePositives, ConvergenceS: spread(s.converged),
		},
		CallFigures: CallFigures{
			Availability: 1, Calls: uint64(w.total.ended), ByCode: w.byCode, Failovers: w.standIns,
			P50Ms: quantile(w.millis, 0.5), P99Ms: quantile(w.millis, 0.99), MaxMs: quantile(w.millis, 1),
		},
		TableFigures: TableFigures{MovedPartitions: t.moved, MovedRequired: t.required, TableChanges: t.changes},
		LoadFigures:  LoadFigures{Goroutines: s.goroutines, HeapMiB: float64(s.heap) / (1 << 20)},
	}
	if w.total.ended > 0 {
		sum.Availability = 1 - float64(w.total.failed)/float64(w.total.ended)
	}
	if t.agreed != nil {
		sum.Partitions = int(t.agreed.Params().Partitions)
	}
	r.rates(&sum)
	return sum
}

// rates sets what each node has sent per second, averaged over all samples.
func (r *run) rates(sum *Summary) {
	var seconds float64
	for _, live := range r.series.series.Live {
		seconds += float64(live) * r.series.step.Seconds()
	}
	if seconds == 0 {
		return
	}
	t := r.traffic()
	sum.GossipBytesPerNode = float64(t.PacketBytes+t.GossipBytes) / seconds
	sum.PacketsPerNode = float64(t.Packets) / seconds
	sum.MeshBytesPerNode = float64(t.MeshBytes) / seconds
}

// spread returns the minimum, median and maximum of values, or nil if there are none.
func spread(values []float64) *Spread {
	if len(values) == 0 {
		return nil
	}
	sorted := slices.Sorted(slices.Values(values))
	return &Spread{N: len(sorted), Min: sorted[0], P50: sorted[(len(sorted)-1)/2], Max: sorted[len(sorted)-1]}
}
