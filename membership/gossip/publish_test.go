package gossip

import (
	"testing"
	"time"
)

func TestPublishDelays(t *testing.T) {
	for _, c := range []struct {
		members     int
		quiet, most time.Duration
	}{
		{0, publishQuiet, publishMaxDelay},
		{1, publishQuiet, publishMaxDelay},
		{publishScaleFrom, publishQuiet, publishMaxDelay},
		{2 * publishScaleFrom, 2 * publishQuiet, 2 * publishMaxDelay},
		{1000, 100 * time.Millisecond, 500 * time.Millisecond},
	} {
		if quiet, most := publishDelays(c.members); quiet != c.quiet || most != c.most {
			t.Errorf("%d members: %v and %v, want %v and %v", c.members, quiet, most, c.quiet, c.most)
		}
	}
}
