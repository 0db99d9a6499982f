package report

import (
	"cmp"
	"math"
	"slices"
)

// zoom is a time axis that skips the long periods in which nothing happens. A shrunk failure has its faults at the start, and
// its assertion a minute later.
//
// Invariant: it has at least one part. The parts are in chronological order, do not overlap, and have the same pixels per second.
type zoom []scale

const (
	maxSkips  = 3
	skipWidth = 24.0 // in the units of plotWidth
	// labelRoom is the share of the busy time that follows each part, for the labels of its last events.
	labelRoom = 0.2
)

// newZoom returns an axis that shows each of the times, in seconds.
func newZoom(times []float64) zoom {
	times = slices.DeleteFunc(slices.Clone(times), func(t float64) bool { return math.IsNaN(drawable(t)) })
	if len(times) == 0 {
		times = []float64{0}
	}
	slices.Sort(times)
	skips, busy := findSkips(times)

	var z zoom
	first := 0
	for _, last := range append(skips, len(times)-1) {
		z = append(z, scale{lo: times[first], hi: times[last] + labelRoom*busy})
		first = last + 1
	}
	perSecond := (plotWidth - skipWidth*float64(len(skips))) / z.seconds()
	x := 0.0
	for i := range z {
		z[i].from = x
		z[i].to = x + perSecond*(z[i].hi-z[i].lo)
		x = z[i].to + skipWidth
	}
	return z
}

// findSkips returns the ascending indices of the sorted times after which the axis skips, and the seconds that remain. A
// pause is skipped if it is longer than all that remains without it.
func findSkips(times []float64) (skips []int, busy float64) {
	const (
		minBusy = 1  // second
		minSkip = 15 // seconds; most faults are shorter
	)
	pauseAfter := func(i int) float64 { return times[i+1] - times[i] }
	var longest []int
	for i := range len(times) - 1 {
		longest = append(longest, i)
	}
	slices.SortStableFunc(longest, func(a, b int) int { return cmp.Compare(pauseAfter(b), pauseAfter(a)) })

	rest := times[len(times)-1] - times[0]
	busy = max(rest, minBusy)
	for k, i := range longest[:min(len(longest), maxSkips)] {
		rest -= pauseAfter(i)
		if pauseAfter(i) > max(rest, minSkip) { // The longer pauses before it qualify then too.
			skips = slices.Sorted(slices.Values(longest[:k+1]))
			busy = max(rest, minBusy)
		}
	}
	return skips, busy
}

func (z zoom) seconds() (sum float64) {
	for _, part := range z {
		sum += part.hi - part.lo
	}
	return sum
}

// at returns the position of a time. A skipped time is at the end of the part before it.
func (z zoom) at(t float64) float64 {
	for _, part := range slices.Backward(z) {
		if t >= part.lo {
			return part.at(t)
		}
	}
	return 0
}

// ticks labels the start of each part, and the round times that are not too close to one.
func (z zoom) ticks() (all []tick) {
	const labelWidth = 60
	by := step(z.seconds(), 2*maxTimeTicks)
	add := func(t float64) { all = append(all, tick{At: hundredths(100 * z.at(t) / plotWidth), Text: clock(t)}) }
	for _, part := range z {
		add(part.lo)
		for _, t := range every(by, part.lo, part.hi) {
			if x := part.at(t); x-part.from > labelWidth && part.to-x > labelWidth-skipWidth {
				add(t)
			}
		}
	}
	return all
}

// skipped returns the gaps between the parts.
func (z zoom) skipped() (all []span) {
	for i, part := range z[:len(z)-1] {
		all = append(all, span{X: px(part.to), Width: px(skipWidth), Text: seconds(z[i+1].lo-part.hi) + " skipped"})
	}
	return all
}
