package report

import (
	"maps"
	"math"
	"slices"

	"github.com/meshnode/meshnode/sim/scenario"
)

func plots(f *frame, r *scenario.Result) []*plot {
	var all []*plot
	for _, g := range []graph{
		members(&r.Series), availability(&r.Series), latency(&r.Series),
		moves(&r.Series), tables(&r.Series), gossip(&r.Series),
	} {
		all = append(all, f.draw(g))
	}
	if len(r.Load) > 0 {
		all = slices.Insert(all, 3, loadPlot(*f, r.Load))
	}
	return all
}

// maxLoadCurves is the largest number of nodes that each get a curve.
const maxLoadCurves = 50

// loadPlot draws scenario.Result.Load, which has its own points in time, without its incomplete last step.
func loadPlot(f frame, load map[string][]int) *plot {
	steps := 0
	for _, calls := range load {
		steps = max(steps, min(len(calls), int(f.end/scenario.LoadStep)))
	}
	g := graph{title: "Load per node", axis: "calls/s", empty: "no samples", unit: perS, note: "calls that each node executed"}
	busiest := make([]float64, steps)
	mean := make([]float64, steps)
	for _, name := range slices.Sorted(maps.Keys(load)) {
		rates := make([]float64, steps)
		for i := range copy(rates, numbers(load[name])) {
			rates[i] /= scenario.LoadStep
			busiest[i] = max(busiest[i], rates[i])
			mean[i] += rates[i] / float64(len(load))
		}
		if len(load) <= maxLoadCurves {
			g.curves = append(g.curves, curve{name, "c1 thin", rates})
		}
	}
	g.curves = append(g.curves, curve{"busiest", "c2", busiest}, curve{"mean", "c3 dashed", mean})
	f.times, f.xs = nil, nil
	for i := range steps {
		at := float64(i * scenario.LoadStep)
		f.times = append(f.times, at)
		f.xs = append(f.xs, f.scale.at(at+scenario.LoadStep/2.0))
	}
	p := f.draw(g)
	p.Legend = p.Legend[max(len(p.Legend)-2, 0):] // the tooltips name the nodes
	return p
}

func members(s *scenario.Series) graph {
	return graph{
		title: "Members seen", axis: "members", empty: "no samples", unit: threeOrWhole, whole: true,
		note: "by the live nodes, against the processes that run",
		low:  &curve{"fewest seen", "c1", numbers(s.SeenMin)},
		high: &curve{"most seen", "c1", numbers(s.SeenMax)},
		curves: []curve{
			{"mean seen", "c1", numbers(s.SeenMean)},
			{"processes that run", "c2 dashed", numbers(s.Live)},
		},
	}
}

func availability(s *scenario.Series) graph {
	answered := numbers(s.Calls)
	for i, calls := range answered {
		if i >= len(s.Failed) || !(calls > 0) {
			answered[i] = math.NaN()
			continue
		}
		answered[i] = 100 * (calls - float64(s.Failed[i])) / calls
	}
	g := graph{
		title: "Availability", axis: "% of calls answered", empty: "no calls",
		unit: func(v float64) string { return percent(v / 100) },
		note: "of the calls that ended in each interval", lo: lowestPercent,
		curves: []curve{{"answered", "c1", answered}},
	}
	if lowest, _ := extent(g.curves, false); lowestPercent(lowest) > 0 {
		g.note += "; the axis does not begin at 0"
	}
	return g
}

// lowestPercent returns the start of a percentage axis, chosen so that a small dip is visible.
func lowestPercent(lowest float64) float64 {
	switch {
	case lowest >= 99:
		return 99
	case lowest >= 90:
		return 90
	case lowest >= 50:
		return 50
	}
	return 0
}

func latency(s *scenario.Series) graph {
	return graph{
		title: "Latency", axis: "ms, logarithmic", empty: "no calls were answered", unit: millis, log: true,
		note: "of the calls that were answered in each interval",
		curves: []curve{
			{"p50", "c1", positive(s.P50Ms)},
			{"p99", "c2 dashed", positive(s.P99Ms)},
			{"max", "c3 dotted", positive(s.MaxMs)},
		},
	}
}

func moves(s *scenario.Series) graph {
	return graph{
		title: "Ownership moves", axis: "partitions", empty: "no samples", unit: count, bars: true, whole: true,
		note:   "partitions whose owner changed in each interval",
		curves: []curve{{"moved", "c1", numbers(s.Moved)}},
	}
}

func tables(s *scenario.Series) graph {
	return graph{
		title: "Agreement", axis: "different tables", empty: "no samples", unit: count, whole: true,
		note:   "ownership tables among the live nodes; with 1, all agree",
		curves: []curve{{"tables", "c1", numbers(s.Tables)}},
	}
}

func gossip(s *scenario.Series) graph {
	return graph{
		title: "Gossip traffic", axis: "bytes/s per node", empty: "no samples", unit: bytesPerS,
		note:   "sent by each live node",
		curves: []curve{{"sent", "c1", numbers(s.GossipPerSec)}},
	}
}

// threeOrWhole formats integers without decimals, and other numbers with three significant digits.
func threeOrWhole(v float64) string {
	if v == math.Trunc(v) {
		return count(v)
	}
	return threeDigits(v)
}

func numbers[T int | float64](values []T) []float64 {
	all := make([]float64, len(values))
	for i, n := range values {
		all[i] = drawable(float64(n))
	}
	return all
}

// positive replaces values below 1e-9 with gaps. A zero stands for an interval without a value.
func positive(values []float64) []float64 {
	all := numbers(values)
	for i, v := range all {
		if v < 1e-9 {
			all[i] = math.NaN()
		}
	}
	return all
}
