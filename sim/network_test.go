package sim_test

import (
	"testing"

	"github.com/meshnode/meshnode/sim"
)

// Distributions of times are read as they were written.
func TestDist(t *testing.T) {
	for _, text := range []string{"2ms", "uniform 1ms 5ms", "normal 10ms 2ms", "pareto 1ms 1.5"} {
		var d sim.Dist
		if err := d.UnmarshalText([]byte(text)); err != nil || d.String() != text {
			t.Errorf("%s became %s, %v", text, d, err)
		}
	}
	for _, text := range []string{"", "2", "-1ms", "uniform 5ms 1ms", "uniform 1ms", "pareto 1ms", "pareto 1ms 0", "gauss 1ms 1ms", "normal 1ms x", "1ms 2ms 3ms"} {
		if err := new(sim.Dist).UnmarshalText([]byte(text)); err == nil {
			t.Errorf("%q was taken", text)
		}
	}
}
