package mux

import (
	"context"
	"sync"
)

// ctxWatcher runs a function when a context is done. Unlike context.AfterFunc, it may be stopped
// before or while it starts, because a stream can close while it is still being opened. A context
// may live as long as the process, so it must not retain closed streams.
//
// Invariant: after stop, the context holds no reference to the function.
type ctxWatcher struct {
	mu         sync.Mutex
	unregister func() bool // unregisters the function; nil if none is registered
	stopped    bool
}

// start arranges for f to run on its own goroutine if ctx is done before stop is called. It must be
// called at most once.
func (w *ctxWatcher) start(ctx context.Context, f func()) {
	unset := context.AfterFunc(ctx, f)
	w.mu.Lock()
	over := w.stopped
	if !over {
		w.unregister = unset
	}
	w.mu.Unlock()
	if over {
		unset()
	}
}

// stop unregisters the function. It is idempotent.
func (w *ctxWatcher) stop() {
	w.mu.Lock()
	unset := w.unregister
	w.unregister = nil
	w.stopped = true
	w.mu.Unlock()
	if unset != nil {
		unset()
	}
}
