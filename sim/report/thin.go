package report

import (
	"math"
	"slices"
	"strconv"
	"strings"
)

// point is a position in a plot.
type point struct{ x, y float64 }

// A curve is downsampled to this many columns of columnWidth each. Narrower columns would not be
// visible.
const (
	columns     = 500
	columnWidth = plotWidth / columns
)

func column(x float64) int { return int(x / columnWidth) }

// polyline is a contiguous part of a curve.
type polyline []point

// polylines splits a curve where values are missing. It ignores gaps within one column.
func polylines(xs, ys []float64) []polyline {
	var all []polyline
	gap := true
	for i := range min(len(xs), len(ys)) {
		if math.IsNaN(xs[i]) || math.IsNaN(ys[i]) {
			gap = true
			continue
		}
		p := point{xs[i], ys[i]}
		if n := len(all); gap && (n == 0 || column(all[n-1][len(all[n-1])-1].x) != column(p.x)) {
			all = append(all, nil)
		}
		gap = false
		all[len(all)-1] = append(all[len(all)-1], p)
	}
	return all
}

// downsample keeps the first, last, lowest and highest point of each column. A curve through these
// covers the same pixels.
func (r polyline) downsample() polyline {
	var kept polyline
	for from := 0; from < len(r); {
		to := from
		low := from
		high := from
		for ; to < len(r) && column(r[to].x) == column(r[from].x); to++ {
			if r[to].y < r[low].y {
				low = to
			}
			if r[to].y > r[high].y {
				high = to
			}
		}
		for _, i := range slices.Compact([]int{from, min(low, high), max(low, high), to - 1}) {
			kept = append(kept, r[i])
		}
		from = to
	}
	return kept
}

// envelope keeps one point for each column, at the x of its first point. pick selects the lowest or
// the highest y.
func (r polyline) envelope(pick func(x, y float64) float64) polyline {
	var kept polyline
	for _, p := range r {
		if n := len(kept); n > 0 && column(kept[n-1].x) == column(p.x) {
			kept[n-1].y = pick(kept[n-1].y, p.y)
			continue
		}
		kept = append(kept, p)
	}
	return kept
}

// path draws a line through the points. A single point becomes a dot.
func (r polyline) path(b *strings.Builder) {
	for i, p := range r {
		b.WriteByte("ML"[min(i, 1)])
		b.WriteString(px(p.x) + " " + px(p.y))
	}
	if len(r) == 1 {
		b.WriteString("h0.1")
	}
}

// px formats a position to a tenth of a pixel.
func px(v float64) string {
	return strconv.FormatFloat(math.Round(v*10)/10, 'f', -1, 64)
}

func curvePath(xs, ys []float64) string {
	var b strings.Builder
	for _, r := range polylines(xs, ys) {
		r.downsample().path(&b)
	}
	return b.String()
}

// barPath returns an SVG path with one bar per column, from the baseline to the column's highest
// value. Columns with no value above the baseline get no bar.
func barPath(xs, ys []float64, baseline float64) string {
	var b strings.Builder
	for _, r := range polylines(xs, ys) {
		for _, p := range r.envelope(math.Min) {
			if p.y < baseline {
				b.WriteString("M" + px(p.x) + " " + px(baseline) + "V" + px(p.y))
			}
		}
	}
	return b.String()
}

// bandPath returns the path that fills the area between two curves. It overwrites values in low and
// high where the other one has a gap.
func bandPath(xs, low, high []float64) string {
	var b strings.Builder
	for i := range high {
		if i >= len(low) || math.IsNaN(low[i]) {
			high[i] = math.NaN()
		} else if math.IsNaN(high[i]) {
			low[i] = math.NaN()
		}
	}
	lows := polylines(xs, low)
	for i, r := range polylines(xs, high) {
		upper := r.envelope(math.Min)
		lower := lows[i].envelope(math.Max)
		slices.Reverse(lower)
		append(upper, lower...).path(&b)
		b.WriteByte('Z')
	}
	return b.String()
}
