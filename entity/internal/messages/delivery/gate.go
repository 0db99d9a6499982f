package delivery

import (
	"slices"
	"time"
)

const (
	// holdTime is how much of a gate's work waits in memory. It is shorter than the time until a lease is
	// renewed, so a message that waits as predicted costs no write.
	holdTime = time.Second
	// maxHeld limits the messages that wait at one gate, however fast it is.
	maxHeld = 512
	// A gate that passes a message every briskSpacing postpones none. It only lags behind the others because they
	// share the store, and would be idle later.
	briskSpacing = 25 * time.Millisecond
	// maxPostponement bounds how long a message is postponed for a saturated gate.
	maxPostponement = 5 * time.Minute
	// latencySamples is the number of deliveries over which a gate averages their latency.
	latencySamples = 8
	// concurrencySamples is the same for their concurrency.
	concurrencySamples = 64
)

// gate limits the concurrent deliveries to one destination, and predicts how long its other messages wait. It is
// pure, and not safe for concurrent use.
//
// Invariant: inFlight counts the tickets that have passed, and have neither left nor been put back.
type gate struct {
	window   int // the limit of inFlight
	inFlight int
	held     []*ticket // in the order in which they pass

	latency time.Duration // the moving average from passing to leaving; 0 before the first
	// concurrency is the moving average of inFlight when tickets pass. Unlike inFlight, it does not collapse
	// with the window, so it matches the latency.
	concurrency float64
	progress    time.Time // when a delivery last completed, or the gate last ceased to be idle
	horizon     time.Time // when the gate is predicted to have room for all messages that it has postponed
}

func (g *gate) isIdle() bool { return g.inFlight == 0 && len(g.held) == 0 }

func (g *gate) canPass() bool { return g.inFlight < g.window && len(g.held) > 0 }

func (g *gate) hold(t *ticket, now time.Time) {
	if g.isIdle() {
		g.progress = now
	}
	g.held = append(g.held, t)
}

// pass lets the first ticket through.
func (g *gate) pass() *ticket {
	t := g.held[0]
	g.held[0] = nil
	g.held = g.held[1:]
	g.inFlight++
	g.concurrency += (float64(g.inFlight) - g.concurrency) / concurrencySamples
	return t
}

// putBack undoes pass.
func (g *gate) putBack(t *ticket) {
	g.inFlight--
	g.held = slices.Insert(g.held, 0, t)
}

// withdraw removes a ticket that has not passed.
func (g *gate) withdraw(t *ticket) {
	if i := slices.Index(g.held, t); i >= 0 {
		g.held = slices.Delete(g.held, i, i+1)
	}
}

// observe records that a delivery has completed, latency after it passed.
func (g *gate) observe(latency time.Duration, now time.Time) {
	latency = max(latency, time.Microsecond)
	if g.latency == 0 {
		g.latency = latency
	}
	g.latency += (latency - g.latency) / latencySamples
	g.progress = now
}

// spacing predicts the time between two deliveries by Little's law. It grows while none completes, so a
// destination that is silent counts as slow.
func (g *gate) spacing(now time.Time) time.Duration {
	return max(g.latency, g.stalledFor(now)) / time.Duration(max(g.inFlight, int(g.concurrency), 1))
}

// stalledFor returns for how long the gate has had work, and has completed none.
func (g *gate) stalledFor(now time.Time) time.Duration {
	if g.isIdle() {
		return 0
	}
	return now.Sub(g.progress)
}

// pace predicts how many tickets pass within holdTime, up to maxHeld.
func (g *gate) pace(now time.Time) int {
	return int(holdTime / max(g.spacing(now), holdTime/maxHeld))
}

// evictExcess removes the tickets that would wait for longer than holdTime, except for the first slack of them.
// It calls postpone with each, and the time after which the gate should have room for it.
func (g *gate) evictExcess(slack int, now time.Time, postpone func(*ticket, time.Duration)) {
	keep := g.pace(now) + slack
	if len(g.held) <= keep {
		return
	}
	spacing := g.spacing(now)
	if spacing < briskSpacing && g.latency > 0 && g.stalledFor(now) < holdTime {
		return
	}
	for _, t := range g.held[keep:] {
		postpone(t, g.schedule(t, spacing, now))
	}
	clear(g.held[keep:])
	g.held = g.held[:keep]
}

// schedule returns the delay of an evicted ticket. Postponed messages return one by one at the gate's pace, so
// that most are postponed only once.
//
// The gate may become faster, so no message is postponed for more than a quarter of its wait so far. Under that limit,
// the number of its postponements grows only with the logarithm of its wait.
func (g *gate) schedule(t *ticket, spacing time.Duration, now time.Time) time.Duration {
	delay := max(g.horizon.Sub(now), holdTime) + spacing
	limit := min(max(now.Sub(t.due)/4, 2*holdTime), maxPostponement)
	if delay > limit {
		return limit/2 + time.Duration(t.jitter%uint64(limit/2))
	}
	g.horizon = now.Add(delay)
	return delay
}
