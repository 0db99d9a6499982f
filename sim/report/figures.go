package report

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/meshnode/meshnode/sim/scenario"
)

type better int8

const (
	neither better = iota
	less
	more
)

// figure is one statistic of a run. figures returns the same names in the same order for every
// result, so two lists can be compared by index.
type figure struct {
	name   string
	value  float64
	none   bool // the run has no value for it
	unit   unit
	note   string // explanation shown beside the value
	better better
	minor  bool // omitted by Text
}

func (f figure) text() string {
	if f.none {
		return "–"
	}
	return f.unit(f.value)
}

func figures(r *scenario.Result) []figure {
	s := &r.Summary
	calls := float64(s.Calls)
	failed := (1 - s.Availability) * calls
	noSuccess := s.Calls == 0 || s.Calls == uint64(failed+0.5) // no call was answered
	callsNote := count(failed) + " failed"
	if s.Abandoned > 0 {
		callsNote += "; not counted: " + count(float64(s.Abandoned)) + " whose caller was down, paused or slow"
	}
	all := []figure{
		{name: "first agreement", value: s.JoinS, unit: seconds, better: less, note: "from the start until all nodes had one table"},
	}
	all = append(all, spread("detection time", s.DetectionS, "from a crash until no live node lists the dead one", "crash", "crashes")...)
	all = append(all, spread("first to detect", s.FirstDetectionS, "from a crash until the first node drops the dead one", "crash", "crashes")...)
	all = append(all, figure{
		name: "false positives", value: float64(s.FalsePositives), unit: count, better: less,
		note: "live, reachable members taken for dead",
	})
	all = append(all, spread("convergence", s.ConvergenceS, "from the end of a fault until all agree", "recovery", "recoveries")...)
	all = append(all,
		figure{name: "availability", value: s.Availability, none: s.Calls == 0, unit: percent, note: "calls that succeeded"},
		figure{name: "calls", value: calls, unit: count, note: callsNote},
		figure{name: "failed calls", value: 1 - s.Availability, none: s.Calls == 0, unit: percentCeil, better: less, minor: true},
		figure{name: "latency p50", value: s.P50Ms, none: noSuccess, unit: millis, better: less},
		figure{name: "latency p99", value: s.P99Ms, none: noSuccess, unit: millis, better: less},
		figure{name: "latency max", value: s.MaxMs, none: noSuccess, unit: millis, better: less},
		figure{name: "failovers", value: float64(s.Failovers), unit: count, note: "calls served in an owner's place"},
		figure{name: "keys with two owners", value: float64(s.SplitKeys), unit: count, better: less, note: "served by two nodes that both claimed them"},
		figure{
			name: "moved partitions", value: float64(s.MovedPartitions), unit: count, better: less,
			note: "changes of owner that the average node saw, among " + plural(s.Partitions, "partition", "partitions"),
		},
		figure{
			name: "needless moves", value: float64(s.MovedNet) - float64(s.MovedRequired), unit: count, better: less, minor: true,
			note: "between the tables that all nodes agreed on, where " + count(float64(s.MovedRequired)) + " had to move",
		},
		figure{name: "agreed tables", value: float64(s.TableChanges), unit: count, minor: true, note: "new tables that all nodes agreed on"},
		figure{
			name: "gossip per node", value: s.GossipBytesPerNode, unit: bytesPerS, better: less,
			note: "in " + perS(s.PacketsPerNode) + " packets",
		},
		figure{name: "packets per node", value: s.PacketsPerNode, unit: perS, better: less, minor: true},
		figure{name: "calls' bytes per node", value: s.MeshBytesPerNode, unit: bytesPerS, better: less},
		figure{name: "goroutines", value: float64(s.Goroutines), unit: count, better: less, note: "peak, of the whole simulation"},
		figure{name: "heap", value: s.HeapMiB, unit: mebibytes, better: less, note: "at the end, of the whole simulation"},
		figure{name: "wall time", value: r.WallS, unit: seconds, minor: true},
		figure{name: "virtual/wall", value: r.Ratio, unit: times, better: more, minor: true},
	)
	return all
}

// spread returns two figures for s: its median, and its maximum, which Text omits. The median's
// note is meaning or, for several values, their range and count, with the noun one or many.
func spread(name string, s *scenario.Spread, meaning, one, many string) []figure {
	middle := figure{name: name, unit: seconds, better: less, none: true, note: meaning}
	if s == nil || s.N == 0 {
		return []figure{middle, {name: name + ", max", none: true, minor: true}}
	}
	middle.none = false
	middle.value = s.P50
	if s.N > 1 {
		middle.note = fmt.Sprintf("%s to %s, %s", seconds(s.Min), seconds(s.Max), plural(s.N, one, many))
	}
	return []figure{middle, {name: name + ", max", value: s.Max, unit: seconds, better: less, minor: true}}
}

// codes returns a row for each code with its number and share of the calls, the most frequent first.
func codes(r *scenario.Result) (all []row) {
	calls := r.Summary.ByCode
	total := 0
	for _, n := range calls {
		total += n
	}
	for _, code := range slices.Sorted(maps.Keys(calls)) {
		all = append(all, row{code, count(float64(calls[code])), percent(part(calls[code], total))})
	}
	slices.SortStableFunc(all, func(a, b row) int { return cmp.Compare(calls[b.Name], calls[a.Name]) })
	return all
}

// verdict returns the first line of a report.
func verdict(r *scenario.Result) string {
	switch {
	case r.IsTest && r.Held():
		return "PASS: " + OneLine(r.Scenario)
	case r.IsTest:
		return fmt.Sprintf("FAIL: %s, at %s of virtual time", OneLine(r.Scenario), clock(r.Broken[0].AtS))
	}
	var held, unchecked int
	for _, c := range r.Checked {
		if c.Times == 0 {
			unchecked++
		} else if !r.Violated(c.Invariant) {
			held++
		}
	}
	text := fmt.Sprintf("PASS: %s held", plural(held, "invariant", "invariants"))
	if !r.Held() {
		text = fmt.Sprintf("FAIL: %s broken, %d held", plural(len(r.Broken), "invariant", "invariants"), held)
	}
	if unchecked > 0 {
		text += fmt.Sprintf(" (%d did not apply)", unchecked)
	}
	return text
}
