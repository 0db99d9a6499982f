// Package deadline has helpers for waits that a deadline bounds.
package deadline

import (
	"context"
	"time"
)

// Earlier returns the earlier of two times. A zero time counts as none.
func Earlier(a, b time.Time) time.Time {
	if b.IsZero() || !a.IsZero() && a.Before(b) {
		return a
	}
	return b
}

// AwaitAll waits until all channels are closed, or ctx ends.
func AwaitAll(ctx context.Context, all ...<-chan struct{}) {
	for _, c := range all {
		select {
		case <-c:
		case <-ctx.Done():
			return
		}
	}
}

// Shorten returns ctx with an earlier deadline: it leaves out the last of so many parts of the
// remaining time.
func Shorten(ctx context.Context, parts int) (context.Context, context.CancelFunc) {
	due, bounded := ctx.Deadline()
	if !bounded {
		return context.WithCancel(ctx)
	}
	return context.WithDeadline(ctx, due.Add(-time.Until(due)/time.Duration(parts)))
}
