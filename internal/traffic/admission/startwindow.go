package admission

import "time"

const (
	// startDelay is how long a call should wait in an app's process at most before it starts.
	startDelay = 20 * time.Millisecond
	// Other code may keep the process's event loop busy, which delays each start however few calls there are. The window
	// allows for twice that lag, up to maxStartDelay.
	maxStartDelay = 500 * time.Millisecond
	// After lagMemory, the lag is measured again with a small window, as in the ProbeRTT of BBR.
	lagMemory = 10 * time.Second

	// With minStartWindow, a process has its next call at hand when it finishes one.
	minStartWindow     = 2
	initialStartWindow = 8
	// maxStartWindow fills the batches of the fastest handlers.
	maxStartWindow = 128
	// An unused window shrinks after windowMemory, because the next burst may have slower handlers. TCP does the same (RFC 2861).
	windowMemory = time.Second / 2
)

// startWindow is the policy of NewWindow: as many calls as the process starts within startDelay, or within twice its lag.
//
// Invariant: minStartWindow <= size <= maxStartWindow.
type startWindow struct {
	size   int
	usedAt time.Duration // when half of it was last in use
	// cannotGrow means that the latest call gives the window no room to grow.
	cannotGrow bool

	// lag is the least delay of the rounds since the window was last at its minimum, so a larger window cannot have caused it.
	// A round lasts for at least one lag and one call, and its delay is that of its slowest call.
	lag            time.Duration
	measuredAt     time.Duration // when the window was last at its minimum
	roundBegan     time.Duration
	roundDelay     time.Duration
	lastRoundDelay time.Duration
}

func newStartWindow() *startWindow { return &startWindow{size: initialStartWindow} }

func (w *startWindow) limit(now pressure) int {
	if now.at-w.usedAt > windowMemory {
		w.size = minStartWindow
	}
	return w.size
}

func (w *startWindow) observe(s sample) {
	if 2*s.concurrency >= w.size {
		w.usedAt = s.ended
	}
	w.observeLag(s)
	allowed := min(max(startDelay, 2*w.lag), maxStartDelay)
	fittingAt := func(delay time.Duration) int { return int(time.Duration(s.concurrency) * allowed / max(delay, 1)) }
	if s.took > allowed {
		w.size = max(min(w.size, fittingAt(s.took)), minStartWindow)
	} else {
		// A few quick calls among slow ones must not open the window, because slow ones would fill it.
		slowest := max(w.roundDelay, w.lastRoundDelay)
		w.size = max(w.size, min(fittingAt(slowest), 2*s.concurrency, maxStartWindow))
	}
	w.cannotGrow = fittingAt(s.took) < 2*s.concurrency || w.size == maxStartWindow
}

func (w *startWindow) observeLag(s sample) {
	if s.ended-w.measuredAt > lagMemory { // The calls themselves may have become the cause.
		w.lag = 0
	}
	if w.size == minStartWindow && s.concurrency <= minStartWindow {
		w.lag = max(w.lag, s.took)
		w.measuredAt = s.ended
	}
	w.roundDelay = max(w.roundDelay, s.took)
	if s.began >= w.roundBegan && s.ended-w.roundBegan >= w.lag {
		w.lag = min(w.lag, w.roundDelay)
		w.roundBegan = s.ended
		w.lastRoundDelay = w.roundDelay
		w.roundDelay = 0
	}
}

func (w *startWindow) saturated() bool { return w.cannotGrow }
