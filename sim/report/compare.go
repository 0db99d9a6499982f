package report

import (
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/meshnode/meshnode/sim/scenario"
)

// worseBy is the relative difference above which a figure is marked as worse. Most figures vary
// less than that between two seeds of one scenario.
const worseBy = 0.10 + 1e-9 // the small addend keeps 8.72 against 9.592 unmarked

// Compare writes two runs side by side for a terminal of the given width; 0 means 80 columns. It
// marks the figures of b that are over 10 % worse than in a, except neutral ones such as the number
// of calls. It returns only write errors.
func Compare(w io.Writer, a, b *scenario.Result, columns int, styles ...Style) error {
	s := newTextWriter(columns, styles)
	s.wrapped("A: ", OneLine(a.Scenario)+", "+runLine(a))
	s.wrapped("B: ", OneLine(b.Scenario)+", "+runLine(b))
	for _, d := range differences(a, b) {
		s.wrapped("differs: ", d)
	}
	s.line("")
	s.compareFigures(a, b)
	s.compareCodes(a, b)
	s.line("")
	s.compareViolations(a, b)
	return s.writeTo(w)
}

// differences lists the settings that differ between two runs and make their figures incomparable.
// For two exact runs with equal settings, it also compares the module and trace hashes.
func differences(a, b *scenario.Result) []string {
	var all []string
	add := func(name string, x, y any) {
		if x != y {
			all = append(all, OneLine(fmt.Sprintf("%s, %v against %v", name, x, y)))
		}
	}
	add("scenario", a.Scenario, b.Scenario)
	add("seed", a.Seed, b.Seed)
	add("nodes", a.Nodes, b.Nodes)
	add("profile", a.Profile, b.Profile)
	add("virtual time", clock(a.VirtualS), clock(b.VirtualS))
	add("partitions", a.Summary.Partitions, b.Summary.Partitions)
	add("Go", a.Go, b.Go)
	if a.Exact && b.Exact && len(all) == 0 {
		add("program", a.Module, b.Module)
		add("trace", a.TraceHash, b.TraceHash)
	}
	return all
}

// comparison is one formatted row of the comparison table.
type comparison struct {
	name, a, b, change string
	worse              bool
}

func (s *textWriter) compareFigures(a, b *scenario.Result) {
	var rows []comparison
	worse := 0
	of := figures(b)
	for i, f := range figures(a) {
		row := compare(f, of[i])
		if row.a == row.b && f.none {
			continue
		}
		if row.worse {
			worse++
		}
		rows = append(rows, row)
	}
	s.comparisons(comparison{name: "", a: "A", b: "B", change: "change"}, rows)
	s.line("")
	if worse == 0 {
		s.line("no figure is worse by more than 10%")
	} else {
		s.line(plural(worse, "figure is", "figures are") + " worse by more than 10%")
	}
}

func compare(a, b figure) comparison {
	row := comparison{name: a.name, a: a.text(), b: b.text()}
	if a.none || b.none {
		return row
	}
	row.change = change(a.value, b.value)
	by := (b.value - a.value) / math.Abs(a.value) // infinite when a is 0
	row.worse = a.better == less && by > worseBy || a.better == more && by < -worseBy
	return row
}

func change(a, b float64) string {
	switch by := 100 * (b - a) / math.Abs(a); {
	case a == b:
		return "="
	case math.IsInf(by, 0) || math.IsNaN(by):
		return "from 0"
	case by > 0:
		return "+" + decimals(by, 1) + "%"
	default:
		return decimals(by, 1) + "%"
	}
}

// comparisons writes the lines as a table. The last column marks the figures that are worse.
func (s *textWriter) comparisons(head comparison, rows []comparison) {
	var name, a, b, by int
	all := append([]comparison{head}, rows...)
	for _, row := range all {
		name, a = max(name, widest(row.name)), max(a, widest(row.a))
		b, by = max(b, widest(row.b)), max(by, widest(row.change))
	}
	for i, row := range all {
		text := left(row.name, name) + "  " + right(row.a, a) + "  " + right(row.b, b) + "  " + right(row.change, by)
		switch {
		case i == 0:
			s.painted(bold, text)
		case row.worse:
			s.painted(red, text+"  worse")
		default:
			s.line(text)
		}
	}
}

func (s *textWriter) compareCodes(a, b *scenario.Result) {
	var rows []comparison
	for _, c := range append(codes(a), codes(b)...) {
		name := OneLine(c.Name)
		if slices.ContainsFunc(rows, func(row comparison) bool { return row.name == name }) {
			continue
		}
		x := float64(a.Summary.ByCode[c.Name])
		y := float64(b.Summary.ByCode[c.Name])
		rows = append(rows, comparison{name: name, a: count(x), b: count(y), change: change(x, y)})
	}
	if len(rows) > 0 {
		s.line("")
		s.comparisons(comparison{name: "calls by code", a: "A", b: "B", change: "change"}, rows)
	}
}

// compareViolations lists the invariants that were violated in only one run, then those violated in
// both.
func (s *textWriter) compareViolations(a, b *scenario.Result) {
	if a.Held() && b.Held() {
		s.line("nothing broke in A, nothing in B")
		return
	}
	list := func(where string, r, other *scenario.Result, both bool) {
		for _, broken := range r.Broken {
			if other.Violated(broken.Invariant) != both {
				continue
			}
			s.painted(red, where+": "+OneLine(broken.Invariant))
			s.line(fmt.Sprintf("  at %s%s, seed %d", clock(broken.AtS), repeatNote(broken.Count), r.Seed))
			s.detail(broken)
			if r.Replay != "" {
				s.line("  replay: " + OneLine(r.Replay))
			}
		}
	}
	list("broken in A only", a, b, false)
	list("broken in B only", b, a, false)
	list("broken in both, here A", a, b, true)
}
