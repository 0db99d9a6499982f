package rpc

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// Follow waits as long as an error asks for before it opens the stream again.
func TestFollowHonorsRetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 25*time.Second)
		defer cancel()
		busy, opened := opener{raw: &scripted{last: Errorf(Unavailable, "loading").After(10 * time.Second)}}, 0
		for range numbers.Follow(ctx, busy, "k", func(*int) *any { opened++; return nil }) {
		}
		if opened != 4 { // the last attempt finds that ctx is done
			t.Errorf("%d tries; want 4", opened)
		}
	})
}
