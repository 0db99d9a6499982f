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
	all := []figure{
		{name: "first agreement", value: s.JoinS, unit: seconds, better: less, note: "from the start until all nodes had one table"},
	}
	all = append(all, spread("detection time", s.DetectionS, "from a crash until no live node lists the dead one", "crash", "crashes")...)
	all = append(all, spread("first to detect", s.FirstDetectionS, "until the first node does not", "crash", "crashes")...)
	all = append(all, figure{
		name: "false positives", value: float64(s.FalsePositives), unit: count, better: less,
		note: "live, reachable members taken for dead",
	})
	all = append(all, spread("convergence", s.ConvergenceS, "from the end of a fault until all agree", "fault", "faults")...)
	all = append(all,
		figure{name: "availability", value: s.Availability, none: s.Calls == 0, unit: percent, note: "calls that were answered"},
		figure{name: "calls", value: calls, unit: count, note: count(failed) + " failed"},
		figure{name: "failed calls", value: 1 - s.Availability, none: s.Calls == 0, unit: percentCeil, better: less, minor: true},
		figure{name: "latency p50", value: s.P50Ms, none: noSuccess, unit: millis, better: less},
		figure{name: "latency p99", value: s.P99Ms, none: noSuccess, unit: millis, better: less},
		figure{name: "latency max", value: s.MaxMs, none: noSuccess, unit: millis, better: less},
		figure{name: "failovers", value: float64(s.Failovers), unit: count, note: "calls served in an owner's place"},
		figure{
			name: "moved partitions", value: float64(s.MovedPartitions), unit: count, better: less,
			note: fmt.Sprintf("%s had to move; %s of the key space", count(float64(s.MovedRequired)), plural(s.Partitions, "partition", "partitions")),
		},
		figure{name: "needless moves", value: float64(s.MovedPartitions) - float64(s.MovedRequired), unit: count, better: less, minor: true},
		figure{name: "table changes", value: float64(s.TableChanges), unit: count, note: "different tables that all agreed on"},
		figure{
			name: "gossip per node", value: s.GossipBytesPerNode, unit: bytesPerS, better: less,
			note: "in " + perS(s.PacketsPerNode) + " packets",
		},
		figure{name: "packets per node", value: s.PacketsPerNode, unit: perS, better: less, minor: true},
		figure{name: "calls' bytes per node", value: s.MeshBytesPerNode, unit: bytesPerS, better: less},
		figure{name: "goroutines", value: float64(s.Goroutines), unit: count, better: less, note: "peak"},
		figure{name: "heap", value: s.HeapMiB, unit: mebibytes, better: less, note: "at the end"},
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

// checks returns the total number of invariant checks, the number of invariants that held, and the
// names of those that were never checked.
func checks(r *scenario.Result) (total uint64, held int, never []string) {
	for _, c := range r.Checked {
		total += c.Times
		if c.Times == 0 {
			never = append(never, c.Invariant)
		} else if !r.Violated(c.Invariant) {
			held++
		}
	}
	return total, held, never
}

// allHeld reports whether every invariant was checked and none was violated.
func allHeld(r *scenario.Result) bool {
	_, held, _ := checks(r)
	return r.Held() && held > 0 && held == len(r.Checked)
}

func verdict(r *scenario.Result) string {
	total, held, never := checks(r)
	checked := fmt.Sprintf("checked %s", plural(total, "time", "times"))
	switch {
	case !r.Held():
		return fmt.Sprintf("%s broken, %s held (%s)", plural(len(r.Broken), "invariant", "invariants"), count(float64(held)), checked)
	case len(r.Checked) == 0:
		return "no invariant was checked"
	case len(never) > 0:
		return fmt.Sprintf("all %s held that this run could check (%s); nothing to check for: %s",
			plural(held, "invariant", "invariants"), checked, list(never, 20))
	case held == 1:
		return fmt.Sprintf("the one invariant held (%s)", checked)
	}
	return fmt.Sprintf("all %d invariants held (%s)", held, checked)
}
