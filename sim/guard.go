package sim

import (
	"cmp"
	"fmt"
	"sync"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/internal/simulation/simnet"
)

// guarded runs a function from Config on a separate goroutine, because the function may end its
// goroutine. If the function panics or ends the goroutine, the error says so and contains the
// stack.
func guarded(what string, f func()) error {
	ended := make(chan error, 1)
	go dispatch.GuardTo(func() (any, error) { f(); return nil, nil }, func(_ any, err error) { ended <- err })
	return unreturned(what, <-ended)
}

// unreturned turns a guard's PanicError into an error of this package. It returns nil if the code
// has returned.
func unreturned(what string, err error) error {
	if p, panicked := err.(*execution.PanicError); panicked {
		return fmt.Errorf("sim: %s %w\n%s", what, p, p.Stack)
	}
	return nil
}

// tracer passes events to Config.Trace, which runs on goroutines of the network.
type tracer struct {
	trace func(Event)

	mu    sync.Mutex
	fault error // of the first event for which Trace did not return
}

func (t *tracer) event(n simnet.Event) {
	e := Event{n.At, string(n.Kind), n.From, n.To, n.Seq, n.Size, n.Sum}
	dispatch.GuardTo(func() (any, error) { t.trace(e); return nil, nil }, func(_ any, err error) {
		if err = unreturned("Config.Trace", err); err != nil {
			t.mu.Lock()
			defer t.mu.Unlock()
			t.fault = cmp.Or(t.fault, err)
		}
	})
}

// failed returns the reason why the trace is incomplete, or nil if it is complete.
func (t *tracer) failed() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.fault
}
