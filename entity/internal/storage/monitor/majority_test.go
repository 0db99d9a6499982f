package monitor

import (
	"testing"
	"time"
)

const day = 24 * time.Hour

func TestOffsetFollowsOnlyMajority(t *testing.T) {
	for _, c := range []struct {
		clocks   readings
		expected int
		want     time.Duration
	}{
		{readings{0, 0, day}, 3, 0},
		{readings{-day, 0, day}, 3, 0},
		{readings{0, day, day}, 3, day},
		{readings{0, -day, -2 * day}, 3, -day},
		{readings{0, day}, 3, 0},
		{readings{day}, 3, 0},
		{readings{day}, 1, day},
		{readings{day, day}, 5, 0},
		{readings{0, 0, day, day}, 4, 0},
		{readings{tolerance, tolerance}, 2, 0},
	} {
		if got := c.clocks.follow(0, c.expected); got != c.want {
			t.Errorf("%v of %d: %v; want %v", c.clocks, c.expected, got, c.want)
		}
	}
}

func TestDowntimeTrustsNoSingleClock(t *testing.T) {
	const undecided, hour = -1, time.Hour
	for _, c := range []struct {
		clocks, server readings
		expected       int
		first, final   time.Duration
	}{
		{readings{hour, hour}, nil, 3, hour, hour},
		{readings{hour, hour, day}, readings{-day}, 3, hour, hour},
		{readings{hour, day}, nil, 3, undecided, hour},
		{readings{day}, nil, 3, undecided, 0},
		{readings{day}, readings{hour}, 3, undecided, hour},
		{readings{day}, readings{hour}, 1, hour, hour},
		{readings{hour}, readings{day}, 1, hour, hour},
		{readings{hour}, nil, 1, hour, hour},
		{readings{-day, -day}, nil, 3, 0, 0},
	} {
		for final, want := range map[bool]time.Duration{false: c.first, true: c.final} {
			got, ok := c.clocks.downtime(0, c.expected, c.server, final)
			if !ok {
				got = undecided
			}
			if got != want {
				t.Errorf("%+v, final %t: got %v", c, final, got)
			}
		}
	}
}
