package report

import (
	"strings"
	"testing"

	"github.com/meshnode/meshnode/sim/scenario"
)

func TestLoadPlotShowsRatesOfCompleteSteps(t *testing.T) {
	r := &scenario.Result{VirtualS: 7, Load: map[string][]int{"a": {900, 600, 3}, "b": {300}}}
	p := plots(newFrame(r), r)[3]
	for _, want := range []string{"b " + between(perS, 0, 100), "busiest " + between(perS, 200, 300), "mean " + between(perS, 100, 200)} {
		if !strings.Contains(p.Label, want) {
			t.Errorf("%q lacks %q", p.Label, want)
		}
	}
}
