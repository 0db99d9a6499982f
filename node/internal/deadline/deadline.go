// Package deadline compares and shortens deadlines, and waits for channels under a context.
package deadline

import (
	"context"
	"time"
)

// Earlier returns the earlier of two deadlines. A zero time means no deadline.
func Earlier(a, b time.Time) time.Time {
	if b.IsZero() || !a.IsZero() && a.Before(b) {
		return a
	}
	return b
}

// AwaitAll waits until all channels are closed or ctx is done.
func AwaitAll(ctx context.Context, chans ...<-chan struct{}) {
	for _, c := range chans {
		select {
		case <-c:
		case <-ctx.Done():
			return
		}
	}
}

// Shorten returns a context that expires earlier than ctx by 1/parts of the remaining time. If ctx
// has no deadline, neither has the result.
func Shorten(ctx context.Context, parts int) (context.Context, context.CancelFunc) {
	deadline, ok := ctx.Deadline()
	if !ok {
		return context.WithCancel(ctx)
	}
	return context.WithDeadline(ctx, deadline.Add(-time.Until(deadline)/time.Duration(parts)))
}
