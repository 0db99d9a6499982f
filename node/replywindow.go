package node

import (
	"context"
	"sync/atomic"
	"time"
)

// replyWindow keeps an exporter from running far ahead of the node that imports. A partition that a
// call waits for can overtake only what has not been sent yet.
//
// Invariant: ahead is the number of replies that the other node has yet to answer. size doubles
// each time that waits add up to patience. So the window costs a transfer a few times patience,
// however long the state and the round trip are.
type replyWindow struct {
	ahead    atomic.Int64
	moved    chan struct{} // has a token if ahead has shrunk
	patience time.Duration

	// Used only by await:
	size   int64
	waited time.Duration // since size has changed
}

func newReplyWindow(patience time.Duration) *replyWindow {
	return &replyWindow{moved: make(chan struct{}, 1), patience: patience, size: 1}
}

// answered records that the other node has taken a reply.
func (w *replyWindow) answered() {
	w.ahead.Add(-1)
	select {
	case w.moved <- struct{}{}:
	default:
	}
}

// await waits until there is room for another reply, or ctx ends. It reports whether it had to
// wait.
func (w *replyWindow) await(ctx context.Context) (waited bool) {
	for ; w.ahead.Load() >= w.size && ctx.Err() == nil; waited = true {
		began := time.Now()
		select {
		case <-w.moved:
		case <-time.After(w.patience - w.waited):
		case <-ctx.Done():
		}
		if w.waited += time.Since(began); w.waited >= w.patience {
			w.size, w.waited = 2*w.size, 0
		}
	}
	return waited
}
