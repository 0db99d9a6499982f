package traces

import (
	"testing"
)

// The ratio follows the standard OTEL_ variables. 0 samples all calls and -1 none.
func TestSampleRatio(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		sampler, arg string
		want         float64
	}{
		{"", "", 0},
		{"", "0.5", 0},
		{"always_on", "", 0},
		{"parentbased_always_on", "0.1", 0},
		{"always_off", "", -1},
		{"parentbased_always_off", "1", -1},
		{"traceidratio", "0.25", 0.25},
		{"parentbased_traceidratio", "0.01", 0.01},
		{" ParentBased_TraceIDRatio ", " 0.01 ", 0.01},
		{"parentbased_traceidratio", "1", 1},
		{"parentbased_traceidratio", "0", -1},
		{"parentbased_traceidratio", "", 0},
		{"parentbased_traceidratio", "2", 0},
		{"parentbased_traceidratio", "-1", 0},
		{"parentbased_traceidratio", "a tenth", 0},
		{"parentbased_traceidratio", "NaN", 0},
		{"jaeger_remote", "", 0},
	} {
		if got := sampleRatio(c.sampler, c.arg); got != c.want {
			t.Errorf("%q with %q: %v, want %v", c.sampler, c.arg, got, c.want)
		}
	}
}
