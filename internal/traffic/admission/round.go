package admission

import (
	"math"
	"time"
)

// round accumulates samples. The zero value is empty.
type round struct {
	samples int
	late    int
	fastest time.Duration

	// These are sums. x is the binary logarithm of a sample's concurrency, and y that of its duration.
	concurrency int
	budget      time.Duration
	x, xx       float64
	y, yy       float64
	xy          float64
}

func (r *round) add(s sample) {
	if r.samples == 0 || s.took < r.fastest {
		r.fastest = s.took
	}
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
	elasticity, margin := r.elasticity(deviation)
	p := point{
		concurrency: float64(r.concurrency) / n,
		latency:     max(timeOf(meanY*octave), 1),
		fastest:     r.fastest,
		spread:      math.Exp2(deviation),
		budget:      r.budget / time.Duration(r.samples),
		mostlyLate:  r.late*8 >= r.samples*7,
		flat:        math.Abs(elasticity)+margin < flatElasticity,
	}
	p.unloaded = scale(p.latency, math.Exp2(2*deviation/math.Sqrt(n))) // plus two standard errors
	if steady := margin < flatElasticity; steady && isProportional(elasticity) {
		p.unloaded = r.fastest
	}
	return p
}

// elasticity returns how the latency follows the concurrency within the round, give or take margin. It is known only
// after a burst, whose samples have different concurrencies. deviation is the standard deviation of y.
func (r *round) elasticity(deviation float64) (elasticity, margin float64) {
	const minVariance = 0.2 // of x; about that of the concurrencies 15 to 40
	n := float64(r.samples)
	variance := r.xx/n - r.x/n*r.x/n
	if variance < minVariance {
		return 0, math.Inf(1)
	}
	elasticity = (r.xy/n - r.x/n*r.y/n) / variance
	residual := max(deviation*deviation-elasticity*elasticity*variance, 0)
	return elasticity, 2 * math.Sqrt(residual/(variance*(n-2)))
}

// point is the result of a round: one point on the curve of latency against concurrency.
type point struct {
	concurrency float64
	// latency is the geometric mean, which a few slow samples hardly move.
	latency time.Duration
	fastest time.Duration
	// spread is the factor by which a sample typically differs from latency: one standard deviation.
	spread float64
	// unloaded is at least the latency without queueing.
	unloaded   time.Duration
	budget     time.Duration
	mostlyLate bool
	// flat means that the round's own samples show a latency that does not follow the concurrency.
	flat bool
}

// endangersDeadlines reports whether the work that starts last would need much of its time, if the latency is due
// to queueing.
func (p point) endangersDeadlines(now pressure) bool {
	return scale(p.latency, max(float64(now.running+now.waiting)/p.concurrency, 1)) >= p.budget/dangerDivisor
}

// safeLatency returns a latency with which work still meets its deadline, also after a wait.
func (p point) safeLatency() time.Duration { return p.budget * 2 / 5 }

// isProportional reports whether a queue explains an elasticity. A higher one means that the work has become slower.
func isProportional(elasticity float64) bool { return elasticity > 0.6 && elasticity < 1.5 }

// elasticitySince returns the relative change of the latency, divided by that of the concurrency.
func (p point) elasticitySince(earlier point) float64 {
	return math.Log(float64(p.latency)/float64(earlier.latency)) / math.Log(p.concurrency/earlier.concurrency)
}

func scale(d time.Duration, factor float64) time.Duration { return time.Duration(float64(d) * factor) }
