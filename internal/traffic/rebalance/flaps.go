package rebalance

import (
	"time"

	"github.com/meshnode/meshnode/internal/base/backoff"
)

// flapDamping suspends the lowering of weights while that keeps being undone, because the load shifts faster than
// weights can follow. Times are round numbers.
type flapDamping struct {
	now, last, until int // the current round; that of the latest flap; the end of the suspension
	count            int
	lowered          map[string]int // by member, when its weight last fell, if that was within flapWindow
}

// A weight that rises within flapWindow rounds of its fall is a flap. Flaps are forgotten after an hour without one.
const (
	flapWindow = 2 * cooldownRounds
	flapMemory = int(time.Hour / Interval)
)

func (f flapDamping) nextRound() flapDamping {
	recent := map[string]int{}
	f.now++
	for name, at := range f.lowered {
		if f.now-at <= flapWindow {
			recent[name] = at
		}
	}
	if f.lowered = recent; f.now-f.last > flapMemory {
		f.count = 0
	}
	return f
}

// note records a change of a member's weight. From the second flap on, each doubles the suspension, up to 16 minutes.
func (f *flapDamping) note(name string, step int) {
	if step < 0 {
		f.lowered[name] = f.now
	} else if f.lowered[name] != 0 {
		clear(f.lowered) // one shift of the load undoes them all
		if f.count, f.last = f.count+1, f.now; f.count > 1 {
			f.until = f.now + backoff.Delay(f.count, cooldownRounds, 16*cooldownRounds)
		}
	}
}
