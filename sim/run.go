package sim

import (
	"time"

	"github.com/meshnode/meshnode/internal/simulation/simtime"
)

// drainTime is how long Run sleeps after f returns, so that background work such as probes of
// closed nodes can time out. Virtual time stops when the bubble's root goroutine exits.
const drainTime = time.Minute

// Run runs f in virtual time and waits for all goroutines that f starts. Unlike Test, it works
// outside of tests. It returns an error if f panics or the goroutines deadlock. Of cfg it uses only
// Config.Stall.
//
// If virtual time stops advancing, Run calls stalled from outside the simulation, with the reason
// and all goroutine stacks. The run cannot be cancelled then, so stalled should exit the process.
// If stalled is nil, Run panics instead.
func Run(cfg Config, stalled func(err error, stacks []byte), f func()) error {
	if stalled == nil {
		stalled = func(err error, stacks []byte) { panic(err.Error() + "\n" + string(stacks)) }
	}
	w := simtime.Watch(cfg.Stall, func(s *simtime.Stalled) { stalled(s, s.Stacks) })
	defer w.Stop()
	return simtime.Run(func() {
		defer w.Pulse()()
		f()
		time.Sleep(drainTime)
	})
}
