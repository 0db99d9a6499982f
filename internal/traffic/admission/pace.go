package admission

import "time"

// pace estimates how fast a queue moves, from moving averages over completed work.
type pace struct {
	held        float64 // how long work holds its slot, in nanoseconds
	concurrency float64 // the slots that were taken meanwhile
	samples     int
	late        int // consecutive samples that have timed out
}

// paceSamples is about the number of samples that the averages cover.
const paceSamples = 32

func (p *pace) observe(held time.Duration, concurrency int, late bool) {
	if !late && p.late >= minRoundSamples {
		p.samples = 0 // An outage has ended, so its timeouts predict nothing.
	}
	if p.late++; !late {
		p.late = 0
	}
	p.samples = min(p.samples+1, paceSamples)
	weight := 1 / float64(p.samples)
	p.held += weight * (float64(held) - p.held)
	p.concurrency += weight * (float64(concurrency) - p.concurrency)
}

// hold returns how long work will hold one of this many slots. If more were taken lately, work has queued behind them.
func (p *pace) hold(limit int) time.Duration { return p.timeFor(limit, limit) }

// timeFor returns the time in which n slots become free, by Little's law.
func (p *pace) timeFor(n, limit int) time.Duration {
	return time.Duration(float64(n) * p.held / max(p.concurrency, float64(limit)))
}

// An overload is more than a burst once rejections have gone on for overloadAfter, at most maxRejectionGap apart.
const (
	overloadAfter   = time.Second
	maxRejectionGap = 500 * time.Millisecond
)

// overload tracks the latest series of rejections. The zero value has none.
type overload struct {
	// began and latest are the times of its first and its latest rejection.
	began  time.Duration
	latest time.Duration
}

func (o *overload) rejected(now time.Duration) {
	if !o.recent(now) {
		o.began = now
	}
	o.latest = now
}

func (o *overload) sustained(now time.Duration) bool {
	return o.latest-o.began >= overloadAfter && o.recent(now)
}

func (o *overload) recent(now time.Duration) bool {
	return o.latest > 0 && now-o.latest <= maxRejectionGap
}
