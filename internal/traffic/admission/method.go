package admission

import (
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
)

// Auto is the concurrency of a method whose limit follows its latency. It equals rpc.Auto.
const Auto = -1

// Method has the limits of one method on one node. It is safe for concurrent use.
type Method struct {
	Handlers   *Queue      // of its calls and its messages alike
	Processors *Processors // if its handler is Go code
	Background *Queue      // of its messages and timers, unless its kind has a cap

	concurrency atomic.Int64
}

// NewMethod returns the limits of a method that declares no concurrency. log names the method.
func NewMethod(memory *Memory, timeout time.Duration, log zerolog.Logger) *Method {
	m := &Method{Handlers: newQueue(new(safetyNet), memory), Processors: NewProcessors(memory), Background: NewBackgroundQueue(memory, 0)}
	m.Handlers.log = log
	m.Declare(0, timeout)
	return m
}

// Declare applies the method's options. concurrency is a number of slots, Auto, or 0 for the safety net.
func (m *Method) Declare(concurrency int, timeout time.Duration) {
	m.Handlers.timeout.Store(int64(timeout))
	m.Background.timeout.Store(int64(timeout))
	if m.concurrency.Swap(int64(concurrency)) == int64(concurrency) {
		return
	}
	switch concurrency {
	case 0:
		m.Handlers.setPolicy(new(safetyNet))
	case Auto:
		m.Handlers.setPolicy(newByLatency())
	default:
		m.Handlers.setPolicy(fixed(concurrency))
	}
	m.Background.SetMax(max(concurrency, 0))
}

// Exempts reports whether work of a lane needs no slot. A running handler waits for nested work, so only a cap that the
// user has declared applies to that.
func (m *Method) Exempts(lane Lane) bool { return lane == NestedLane && m.concurrency.Load() <= 0 }

// Stats describes the method's handlers, and those that wait for a slot or a processor.
func (m *Method) Stats() Stats {
	stats := m.Handlers.Stats()
	forCPU := m.Processors.starts.Stats().Waiting + m.Processors.background.Stats().Waiting
	stats.Waiting += forCPU
	stats.Running = max(stats.Running-forCPU, 0)
	return stats
}
