package telemetry

import (
	"testing"

	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/rpc"
)

// The tests that record spans need OpenTelemetry's SDK, which this module must not require. They are in entity/internal/telemetrytest.

var add = rpc.NewMethod[string, string]("cart.Add")

// The fraction of calls that start a trace matches Ratio. Built-in methods never start one.
func TestRatio(t *testing.T) {
	t.Parallel()
	for ratio, want := range map[float64]int{0: 100_000, 1: 100_000, 2: 100_000, 0.1: 10_000, 0.001: 100, -1: 0} {
		tracer, got := New(Config{Ratio: ratio}), 0
		for range 100_000 {
			if tracer.sampleRoot("cart.Add") {
				got++
			}
		}
		if got < want*6/10 || got > want*14/10 {
			t.Errorf("of 100,000 calls, %v begin a trace at the ratio %v", got, ratio)
		}
		began := 0
		for range 100_000 {
			call := &rpc.Call{Spec: add.Spec()}
			if !tracer.Skip(t.Context(), call) && outbound.Observer(call) != nil {
				began++
			}
		}
		if began < want*6/10 || began > want*14/10 {
			t.Errorf("of 100,000 calls, %v are not skipped at the ratio %v", began, ratio)
		}
		if tracer.sampleRoot("mesh.Ping") {
			t.Error("a ping begins a trace")
		}
	}
}
