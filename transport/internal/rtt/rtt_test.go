package rtt

import (
	"slices"
	"testing"
	"time"
)

func TestTimeoutFollowsSamples(t *testing.T) {
	const ms = time.Millisecond
	steady := func(sample time.Duration) []time.Duration { return slices.Repeat([]time.Duration{sample}, 100) }
	for name, c := range map[string]struct {
		samples   []time.Duration
		low, high time.Duration
	}{
		"no sample":           {nil, 600 * ms, 700 * ms},
		"first sample":        {[]time.Duration{100 * ms}, 400 * ms, 400 * ms},
		"steady":              {steady(110 * ms), 220 * ms, 221 * ms},
		"jitter":              {slices.Repeat([]time.Duration{50 * ms, 150 * ms}, 50), 400 * ms, 450 * ms},
		"one slow sample":     {append(steady(ms), 300*ms), 300 * ms, 400 * ms},
		"a pause":             {append(steady(ms), time.Hour), 500 * ms, 700 * ms},
		"fast again":          {append(steady(300*ms), steady(ms)...), 2 * ms, 3 * ms},
		"satellite":           {steady(700 * ms), 1400 * ms, 1401 * ms},
		"ever later":          {steady(time.Hour), 0, 2*maxSample + ms},
		"a clock that is off": {steady(-time.Hour), 0, 0},
	} {
		var e Estimator
		for _, sample := range c.samples {
			e.Add(sample)
		}
		if got := e.Timeout(1); got < c.low || got > c.high {
			t.Errorf("%s: the timeout is %v, want %v to %v", name, got, c.low, c.high)
		}
	}
}
