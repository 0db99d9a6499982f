package admission

import (
	"testing"
	"time"
)

func TestStartWindowGrowsOnlyIfTheCallsAreNotTheCauseOfTheirDelay(t *testing.T) {
	const ms = time.Millisecond
	w := newStartWindow()
	var now time.Duration
	for _, phase := range []struct {
		otherCode, perCall time.Duration
		least, most        int
	}{
		{0, ms / 100, 128, 128},
		{100 * ms, ms / 100, 128, 128},
		{0, 10 * ms, 2, 4},
		{0, 300 * ms, 2, 2},
		{0, ms, 19, 20},
		{100 * ms, 5 * ms, 10, 24},
	} {
		for end := now + lagMemory*13/10; now < end; {
			size := w.limit(pressure{at: now})
			took := phase.otherCode + time.Duration(size)*phase.perCall
			for range size {
				w.observe(sample{began: now, ended: now + took, concurrency: size, took: took})
			}
			now += took
		}
		if w.size < phase.least || w.size > phase.most {
			t.Errorf("%v of other code, and %v per call: the window is %d", phase.otherCode, phase.perCall, w.size)
		}
	}
}
