package replica

import (
	"testing"
	"time"
)

func TestLargeCheckpointsAreStaggered(t *testing.T) {
	l := limits{keys: 16_000}
	for _, c := range []struct {
		keys int
		age  time.Duration
		want [3]bool // by rank
	}{
		{13_999, 0, [3]bool{}},
		{14_000, 0, [3]bool{2: true}},
		{15_000, 0, [3]bool{1: true, 2: true}},
		{2000, 53 * time.Second, [3]bool{2: true}},
		{2000, 57 * time.Second, [3]bool{1: true, 2: true}},
		{100, 57 * time.Second, [3]bool{}},
	} {
		for rank, want := range c.want {
			if got := l.isDueEarly(rank, c.keys, c.age); got != want {
				t.Errorf("rank %d with %d keys after %v: due is %v", rank, c.keys, c.age, got)
			}
		}
	}
}
