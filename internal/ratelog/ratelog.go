// Package repeats bounds how often log lines come that others can cause at any rate, such as one
// for each call that fails. The next line that comes says how many did not.
package repeats

import (
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
)

const period = 10 * time.Second

// sampler passes a burst of lines in each period, and counts the others.
type sampler struct {
	burst   zerolog.BurstSampler
	skipped atomic.Uint64 // lines since the last one that passed
}

// Sample implements zerolog.Sampler.
func (s *sampler) Sample(level zerolog.Level) bool {
	if s.burst.Sample(level) {
		return true
	}
	s.skipped.Add(1)
	return false
}

// Run implements zerolog.Hook.
func (s *sampler) Run(e *zerolog.Event, _ zerolog.Level, _ string) {
	if n := s.skipped.Swap(0); n > 0 {
		e.Uint64("skipped", n)
	}
}

// Bound returns a logger that writes at most burst lines in 10 s to log.
func Bound(log zerolog.Logger, burst uint32) zerolog.Logger {
	s := &sampler{burst: zerolog.BurstSampler{Burst: burst, Period: period}}
	return log.Sample(s).Hook(s)
}
