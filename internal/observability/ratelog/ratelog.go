// Package ratelog rate-limits log lines that remote peers can trigger at any rate, such as one per
// failed call. The next line that is logged has the number of dropped lines in its "skipped" field.
package ratelog

import (
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
)

const period = 10 * time.Second

// sampler allows a burst of lines per period and counts the dropped ones.
type sampler struct {
	burst   zerolog.BurstSampler
	skipped atomic.Uint64 // lines dropped since the last logged one
}

func (s *sampler) Sample(level zerolog.Level) bool {
	if s.burst.Sample(level) {
		return true
	}
	s.skipped.Add(1)
	return false
}

func (s *sampler) Run(e *zerolog.Event, _ zerolog.Level, _ string) {
	if n := s.skipped.Swap(0); n > 0 {
		e.Uint64("skipped", n)
	}
}

// Limit returns a logger that writes at most burst lines per 10 s to log.
func Limit(log zerolog.Logger, burst uint32) zerolog.Logger {
	s := &sampler{burst: zerolog.BurstSampler{Burst: burst, Period: period}}
	return log.Sample(s).Hook(s)
}
