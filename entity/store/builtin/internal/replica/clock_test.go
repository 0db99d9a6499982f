package replica

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestClockRunsFromTheLatestTimeThatItHasSeen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var resumed, running Clock
		want := func(c *Clock, micros int64, exact bool) {
			t.Helper()
			if got, gotExact := c.Now(); got != micros || gotExact != exact {
				t.Errorf("got %d, %t; want %d, %t", got, gotExact, micros, exact)
			}
		}
		resumed.Observe(5e6, false) // an entry in its log
		running.Observe(60e6, true)
		time.Sleep(10 * time.Second)
		resumed.Observe(7e6, false)
		want(&resumed, 15e6, false)
		if resumed.Stamp() != 0 {
			t.Error("a clock that lacks its downtime is passed on")
		}
		resumed.Merge(running.Stamp())
		want(&resumed, 70e6, true)
	})
}
