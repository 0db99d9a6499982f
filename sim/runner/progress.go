package runner

import (
	"time"

	"github.com/meshnode/meshnode/internal/pause"
	"github.com/meshnode/meshnode/internal/simulation/simtime"
	"github.com/meshnode/meshnode/sim/scenario"
)

// progressPeriod is how often Options.Progress is called, in real time.
const progressPeriod = 100 * time.Millisecond

// virtualProgressPeriod is how often Options.Progress is called if there is no real clock (wasip1).
const virtualProgressPeriod = time.Second

// runVirtual runs f in virtual time under a watchdog, and reports its progress.
func (o *Options) runVirtual(s *scenario.Scenario, f func()) error {
	stalled := o.Stalled
	if stalled == nil {
		stalled = func(err error, stacks []byte) { panic(err.Error() + "\n" + string(stacks)) }
	}
	w := simtime.Watch(o.Stall, func(s *simtime.Stalled) { stalled(s, s.Stacks) })
	defer w.Stop()
	if o.Progress != nil && simtime.Virtual {
		defer pause.Every(progressPeriod, func() { o.Progress(w.At(), s.Duration.D()) })()
	}
	return simtime.Run(func() {
		defer w.Pulse()()
		if o.Progress != nil && !simtime.Virtual {
			start := time.Now()
			defer pause.Every(virtualProgressPeriod, func() { o.Progress(time.Since(start), s.Duration.D()) })()
		}
		f()
	})
}
