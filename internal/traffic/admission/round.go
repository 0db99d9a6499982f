package admission

import (
	"math"
	"time"
)

// round accumulates samples. The zero value is empty.
type round struct {
	samples int
	late    int

	// These are sums. x is the binary logarithm of a sample's concurrency, and y that of its duration.
	concurrency int
	budget      time.Duration
	x, xx       float64
	y, yy       float64
	xy          float64
}

func (r *round) add(s sample) {
	r.samples++
	if s.late {
		r.late++
	}
	r.concurrency += s.concurrency
	r.budget += min(s.budget, noBudget)

	x := float64(logTime(time.Duration(s.concurrency))) / octave
	y := float64(logTime(s.took)) / octave
	r.x += x
	r.xx += x * x
	r.y += y
	r.yy += y * y
	r.xy += x * y
}

func (r *round) result() point {
	n := float64(r.samples)
	meanY := r.y / n
	deviation := math.Sqrt(max(r.yy/n-meanY*meanY, 0))
	return point{
		concurrency: float64(r.concurrency) / n,
		latency:     max(timeOf(meanY*octave), 1),
		spread:      math.Exp2(deviation),
		uncertainty: math.Exp2(2 * deviation / math.Sqrt(n)),
		budget:      r.budget / time.Duration(r.samples),
		mostlyLate:  r.late*8 >= r.samples*7,
		flat:        r.isFlat(deviation),
	}
}

// isFlat reports whether the round's own samples show that the latency does not follow the concurrency. That is
// typical of a burst of work that only sleeps. deviation is the standard deviation of y.
func (r *round) isFlat(deviation float64) bool {
	const minVariance = 0.2 // of x; about that of the concurrencies 15 to 40
	n := float64(r.samples)
	variance := r.xx/n - r.x/n*r.x/n
	if variance < minVariance {
		return false
	}
	elasticity := (r.xy/n - r.x/n*r.y/n) / variance
	standardError := deviation / math.Sqrt(variance*n)
	return math.Abs(elasticity)+2*standardError < flatElasticity
}

// point is the result of a round: one point on the curve of latency against concurrency.
type point struct {
	concurrency float64
	// latency is the geometric mean, which a few slow samples hardly move.
	latency time.Duration
	// spread is the factor by which a sample typically differs from latency: one standard deviation.
	spread float64
	// uncertainty is the factor by which latency may differ from the true mean: two standard errors.
	uncertainty float64
	budget      time.Duration
	mostlyLate  bool
	flat        bool // see round.isFlat
}

// endangersDeadlines reports whether the work that starts last would need much of its time, if the latency is due
// to queueing.
func (p point) endangersDeadlines(now pressure) bool {
	return scale(p.latency, max(float64(now.running+now.waiting)/p.concurrency, 1)) >= p.budget/dangerDivisor
}

// elasticitySince returns the relative change of the latency, divided by that of the concurrency.
func (p point) elasticitySince(earlier point) float64 {
	return math.Log(float64(p.latency)/float64(earlier.latency)) / math.Log(p.concurrency/earlier.concurrency)
}

func scale(d time.Duration, factor float64) time.Duration { return time.Duration(float64(d) * factor) }
