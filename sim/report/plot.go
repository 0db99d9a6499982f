package report

import (
	"fmt"
	"math"
	"strings"
)

// A plot is plotWidth SVG units wide and is stretched horizontally to fit the screen. plotHeight is
// in pixels.
const (
	plotWidth  = 1000.0
	plotHeight = 150.0
	maxHovers  = 100 // maximum number of tooltips
)

// curve is one series of values in a plot.
type curve struct {
	name  string
	style string // classes of the style sheet: a colour and a dash pattern
	ys    []float64
}

// graph describes the content of a plot: curves, or a band and curves. It may have no values.
type graph struct {
	title string
	axis  string // text above the value axis: the unit
	note  string
	empty string // text shown if there are no values
	unit  unit   // formats single values

	curves    []curve
	low, high *curve // edges of a band; both or neither are set

	log   bool // the value axis is logarithmic
	bars  bool // the curves are drawn as bars
	whole bool // the values are integers
	lo    func(lowest float64) float64
}

// plot is a graph in the form that the template draws.
type plot struct {
	Title, Axis, Note, Empty, Label string

	Height float64
	Frame  *frame
	Ticks  []tick // of the value axis
	Shapes []shape
	Legend []legend
	Hovers []span
}

// tick is a label beside an axis. At is its position in pixels or per cent.
type tick struct {
	At   float64
	Text string
}

type shape struct{ Style, Path string }

type legend struct {
	Style, Name string
	Area        bool
}

func (f *frame) draw(g graph) *plot {
	p := &plot{Title: g.title, Axis: g.axis, Note: g.note, Height: plotHeight, Frame: f}
	all := g.curves
	if g.low != nil {
		all = append([]curve{*g.low, *g.high}, all...)
	}
	lowest, highest := extent(all, g.log)
	p.Label = describe(g, all, f.end)
	if math.IsNaN(lowest) {
		p.Empty = g.empty
		return p
	}
	var values []float64
	var ys scale
	if g.log {
		ys, values = logarithmic(lowest, highest)
	} else {
		lo := min(lowest, 0)
		if g.lo != nil {
			lo = g.lo(lowest)
		}
		ys, values = linear(lo, highest, g.whole)
	}
	ys.from = plotHeight
	ys.to = 0
	for _, v := range values {
		p.Ticks = append(p.Ticks, tick{At: hundredths(ys.at(v)), Text: tickText(v)})
	}
	p.shapes(f, g, ys)
	p.Hovers = f.hovers(all, g.unit)
	return p
}

// extent returns the smallest and the largest value, or NaN if there are none. On a logarithmic
// axis only values above 0 count.
func extent(all []curve, log bool) (lowest, highest float64) {
	lowest = math.NaN()
	highest = math.NaN()
	for _, c := range all {
		for _, v := range c.ys {
			if math.IsNaN(v) || log && v <= 0 {
				continue
			}
			if math.IsNaN(lowest) {
				lowest, highest = v, v
			}
			lowest = min(lowest, v)
			highest = max(highest, v)
		}
	}
	return lowest, highest
}

// shapes adds the band and the curves. The band is drawn first, below the curves.
func (p *plot) shapes(f *frame, g graph, ys scale) {
	if g.low != nil {
		p.Shapes = append(p.Shapes, shape{g.low.style + " band", bandPath(f.xs, toPixels(g.low.ys, ys), toPixels(g.high.ys, ys))})
		p.Legend = append(p.Legend, legend{Style: g.low.style + " band", Name: g.low.name + " to " + g.high.name, Area: true})
	}
	for _, c := range g.curves {
		if len(c.ys) == 0 {
			continue
		}
		path := ""
		if g.bars {
			path = barPath(f.xs, toPixels(c.ys, ys), ys.from)
		} else {
			path = curvePath(f.xs, toPixels(c.ys, ys))
		}
		p.Shapes = append(p.Shapes, shape{c.style, path})
		p.Legend = append(p.Legend, legend{Style: c.style, Name: c.name})
	}
	if len(p.Legend) == 1 {
		p.Legend = nil // the title names the only curve
	}
}

// toPixels maps values to positions on the axis. Values that it cannot show become NaN.
func toPixels(ys []float64, s scale) []float64 {
	all := make([]float64, len(ys))
	for i, v := range ys {
		all[i] = s.at(v)
		if math.IsNaN(v) || s.log && v <= 0 {
			all[i] = math.NaN()
		}
	}
	return all
}

// describe returns the alternative text of a plot, for screen readers.
func describe(g graph, all []curve, end float64) string {
	var parts []string
	for _, c := range all {
		if lowest, highest := extent([]curve{c}, g.log); !math.IsNaN(lowest) {
			parts = append(parts, c.name+" "+between(g.unit, lowest, highest))
		}
	}
	if len(parts) == 0 {
		parts = []string{g.empty}
	}
	return fmt.Sprintf("%s over %s of virtual time: %s", g.title, clock(end), strings.Join(parts, "; "))
}

func between(u unit, lowest, highest float64) string {
	if a, b := u(lowest), u(highest); a != b {
		return a + " to " + b
	}
	return u(lowest)
}

// hovers divides the samples into at most maxHovers equal intervals and returns a tooltip for each.
func (f *frame) hovers(all []curve, u unit) []span {
	n := len(f.times)
	each := max((n+maxHovers-1)/maxHovers, 1)
	var out []span
	for from := 0; from < n; from += each {
		to := min(from+each, n)
		until := f.end
		if to < n && f.times[to] <= f.end {
			until = f.times[to]
		}
		if math.IsNaN(f.times[from]) {
			continue
		}
		lines := []string{clock(f.times[from])}
		if last := f.times[to-1]; last > f.times[from] {
			lines[0] += " – " + clock(last)
		}
		for _, c := range all {
			if from >= len(c.ys) {
				continue
			}
			part := curve{ys: c.ys[from:min(to, len(c.ys))]}
			if lowest, highest := extent([]curve{part}, false); !math.IsNaN(lowest) {
				lines = append(lines, c.name+": "+between(u, lowest, highest))
			}
		}
		x := f.scale.at(f.times[from])
		out = append(out, span{px(x), px(f.scale.at(until) - x), strings.Join(lines, "\n")})
	}
	return out
}
