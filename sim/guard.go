package sim

import (
	"cmp"
	"fmt"
	"sync"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/internal/simulation/simnet"
)

// runCallback runs a callback from Config on its own goroutine. If the callback panics or calls
// runtime.Goexit (as t.Fatal does), it returns an error with the stack.
func runCallback(what string, f func()) error {
	done := make(chan error, 1)
	go dispatch.GuardTo(func() (any, error) { f(); return nil, nil }, func(_ any, err error) { done <- err })
	return callbackError(what, <-done)
}

// callbackError wraps the PanicError of the named callback. It returns nil for any other err.
func callbackError(what string, err error) error {
	if p, panicked := err.(*execution.PanicError); panicked {
		return fmt.Errorf("sim: %s %w\n%s", what, p, p.Stack)
	}
	return nil
}

// tracer passes events to Config.Trace, which runs on goroutines of the network.
type tracer struct {
	trace func(Event)

	mu    sync.Mutex
	fault error // first panic or Goexit in trace
}

func (t *tracer) event(n simnet.Event) {
	e := Event{n.At, string(n.Kind), n.From, n.To, n.Seq, n.Size, n.Sum}
	dispatch.GuardTo(func() (any, error) { t.trace(e); return nil, nil }, func(_ any, err error) {
		if err = callbackError("Config.Trace", err); err != nil {
			t.mu.Lock()
			defer t.mu.Unlock()
			t.fault = cmp.Or(t.fault, err)
		}
	})
}

// failed returns the first panic or Goexit in Config.Trace as an error, or nil.
func (t *tracer) failed() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.fault
}
