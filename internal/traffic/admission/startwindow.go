package admission

import "time"

const (
	// startDelay is how long a call should wait in an app's process at most before it starts.
	startDelay = 20 * time.Millisecond

	// With minStartWindow, a process has its next call at hand when it finishes one.
	minStartWindow     = 2
	initialStartWindow = 8
	// maxStartWindow fills the batches of the fastest handlers.
	maxStartWindow = 128
	// An unused window shrinks after windowMemory, because the next burst may have slower handlers. TCP does the same (RFC 2861).
	windowMemory = time.Second / 2
)

// startWindow is the policy of NewWindow: as many calls as the process starts within startDelay.
//
// Invariant: minStartWindow <= size <= maxStartWindow.
type startWindow struct {
	size   int
	usedAt time.Duration // when half of it was last in use
	// cannotGrow means that the latest call gives the window no room to grow.
	cannotGrow bool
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
	fitting := int(time.Duration(s.concurrency) * startDelay / max(s.took, 1))
	if s.took > startDelay {
		w.size = max(min(w.size, fitting), minStartWindow)
	} else {
		w.size = max(w.size, min(fitting, 2*s.concurrency, maxStartWindow))
	}
	w.cannotGrow = fitting < 2*s.concurrency || w.size == maxStartWindow
}

func (w *startWindow) saturated() bool { return w.cannotGrow }
