package benchkit

import (
	"context"
	"math/rand/v2"
	"time"
)

// Wait sleeps for d. If ctx is done first, it returns the cause.
func Wait(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(d):
		return nil
	}
}

// RandomIndex returns a number below n. Concurrent callers need no shared, seeded source.
func RandomIndex(n int) int { return rand.IntN(n) } //nolint:forbidigo // runs need not repeat
