package report

import (
	"math"
	"testing"
)

func TestZoomGivesMostOfTheAxisToTheEvents(t *testing.T) {
	for name, test := range map[string]struct {
		times    []float64
		parts    int
		from, to float64 // a period that must get half of the axis
	}{
		"the assertion follows much later": {[]float64{0, 1, 2, 4, 5, 7, 9, 65}, 2, 0, 9},
		"a late fault":                     {[]float64{0, 3000, 3002, 3005, 3008, 3600}, 3, 3000, 3008},
		"no pause":                         {[]float64{0, 10, 20, 30, 40, 50, 60}, 1, 0, 60},
		"one instant":                      {[]float64{5, 5, math.NaN()}, 1, 5, 6},
	} {
		z := newZoom(test.times)
		if len(z) != test.parts || z.at(test.to)-z.at(test.from) < plotWidth/2 || math.Abs(z[len(z)-1].to-plotWidth) > 0.01 {
			t.Errorf("%s: %+v", name, z)
		}
		for i, part := range z[1:] {
			if part.lo <= z[i].hi {
				t.Errorf("%s: the parts overlap: %+v", name, z)
			}
		}
	}
}
