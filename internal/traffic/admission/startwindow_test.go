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

func TestQuickCallsAmongSlowOnesDoNotOpenTheStartWindow(t *testing.T) {
	const quick, slow = time.Millisecond, 20 * time.Millisecond
	w := newStartWindow()
	w.size = minStartWindow
	var now time.Duration
	for round := range 20 {
		// The quick calls have priority, and the slow ones fill the rest of the window.
		size := w.size
		for range min(round, size/2) {
			w.observe(sample{began: now, ended: now + quick, concurrency: size, took: quick})
		}
		if isSettled := round > 2; isSettled && w.size > 4 {
			t.Fatalf("the window is %d in round %d; 4 slow calls already take twice the lag", w.size, round)
		}
		took := time.Duration(size) * slow
		w.observe(sample{began: now, ended: now + took, concurrency: size, took: took})
		now += took
	}
}
