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
)

// startWindow is the policy of NewWindow: as many calls as the process starts within startDelay.
//
// Invariant: minStartWindow <= size <= maxStartWindow.
type startWindow struct {
	size int
	// cannotGrow means that the latest call gives the window no room to grow.
	cannotGrow bool
}

func newStartWindow() *startWindow { return &startWindow{size: initialStartWindow} }

func (w *startWindow) limit(pressure) int { return w.size }

func (w *startWindow) observe(s sample) {
	fitting := int(time.Duration(s.concurrency) * startDelay / max(s.took, 1))
	if s.took > startDelay {
		w.size = max(min(w.size, fitting), minStartWindow)
	} else {
		w.size = max(w.size, min(fitting, 2*s.concurrency, maxStartWindow))
	}
	w.cannotGrow = fitting < 2*s.concurrency || w.size == maxStartWindow
}

func (w *startWindow) saturated() bool { return w.cannotGrow }
