package node

import (
	"testing"
	"testing/synctest"
	"time"
)

// Replies go one at a time to a node nearby. Those to a distant or silent one are not held up for
// long.
func TestReplyWindow(t *testing.T) {
	const replies, patience = 1000, 100 * time.Millisecond
	for _, c := range []struct {
		roundTrip time.Duration
		ahead     int64 // at most
	}{{50 * time.Microsecond, 1}, {time.Millisecond, 8}, {20 * time.Millisecond, 128}, {time.Hour, replies}} {
		synctest.Test(t, func(t *testing.T) {
			w, began, most := newReplyWindow(patience), time.Now(), int64(0)
			for range replies {
				w.await(t.Context())
				most = max(most, w.ahead.Add(1))
				time.AfterFunc(c.roundTrip, w.answered)
			}
			if took := time.Since(began); most > c.ahead || took > 10*patience {
				t.Errorf("round trips of %v: %d replies ahead, all sent after %v; want at most %d and %v", c.roundTrip, most, took, c.ahead, 10*patience)
			}
		})
	}
}
