package mesh

import (
	"context"
	"sync"
)

// watching makes a stream end with a context. A stream can end in many ways, even while it is being
// opened. In every case the context must drop its reference to the stream, because a context may
// live as long as the process.
//
// Invariant: after stop, the context holds no reference to the stream.
type watching struct {
	mu    sync.Mutex
	unset func() bool // nil: nothing is watched
	over  bool
}

// start makes f run on a goroutine of its own if ctx ends before stop is called. It must be called
// at most once.
func (w *watching) start(ctx context.Context, f func()) {
	unset := context.AfterFunc(ctx, f)
	w.mu.Lock()
	over := w.over
	if !over {
		w.unset = unset
	}
	w.mu.Unlock()
	if over {
		unset()
	}
}

// stop ends the watch. A second call does nothing.
func (w *watching) stop() {
	w.mu.Lock()
	unset := w.unset
	w.unset, w.over = nil, true
	w.mu.Unlock()
	if unset != nil {
		unset()
	}
}
