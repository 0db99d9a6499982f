package pace

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyCallsAndARateSlowAJob(t *testing.T) {
	for _, c := range []struct {
		rate int
		busy bool
		want time.Duration
	}{{0, false, time.Second}, {0, true, 3 * time.Second}, {100, false, 10 * time.Second}, {5000, true, time.Second}} {
		synctest.Test(t, func(t *testing.T) {
			p, began := New(c.rate), time.Now()
			for range 100 {
				time.Sleep(10 * time.Millisecond)
				p.Cooldown(t.Context(), 10, c.busy)
			}
			if took := time.Since(began); took != c.want || Remaining(2000, 1000, began) != 2*c.want {
				t.Errorf("%+v takes %v", c, took)
			}
		})
	}
}
