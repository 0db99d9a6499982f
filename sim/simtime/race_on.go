//go:build race && !wasip1

package simtime

import (
	"runtime"
	"sync"
)

var bubbles struct {
	sync.Mutex
	running    int
	processors int // GOMAXPROCS before the first bubble started
}

// oneProcessor keeps this process on one processor until the returned function is called.
//
// All timers of a bubble share one context of the race detector. Two threads that run such timers
// at once crash the detector, with a segmentation fault or with "ThreadSanitizer: CHECK failed"
// (golang/go issues 76691 and 78156, Go 1.26).
func oneProcessor() (end func()) {
	bubbles.Lock()
	defer bubbles.Unlock()
	if bubbles.running++; bubbles.running == 1 {
		bubbles.processors = runtime.GOMAXPROCS(1)
	}
	return func() {
		bubbles.Lock()
		defer bubbles.Unlock()
		if bubbles.running--; bubbles.running == 0 {
			runtime.GOMAXPROCS(bubbles.processors)
		}
	}
}
