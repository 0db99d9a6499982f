package rawconn

import (
	"testing"
	"testing/synctest"
	"time"
)

// rawShare makes a system call after each gap for ten seconds, and returns the share of those that may be raw.
func rawShare(g *Guard, gap time.Duration) float64 {
	raw, all := 0.0, 0.0
	for began := time.Now(); time.Since(began) < 10*time.Second; all++ {
		time.Sleep(gap)
		if g.allowsRaw() {
			raw++
		}
	}
	return raw / all
}

func TestCallsAreRawOnlyInABusyProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := new(Guard)
		for range 2 {
			if share := rawShare(g, time.Millisecond); share < 0.95 {
				t.Errorf("%.2f of 1,000 calls per second are raw", share)
			}
			rawShare(g, 10*time.Millisecond) // The last raw period ends.
			if share := rawShare(g, 10*time.Millisecond); share != 0 {
				t.Errorf("%.2f of 100 calls per second are raw", share)
			}
		}
		if share := rawShare(nil, time.Millisecond); share != 0 {
			t.Errorf("without a guard, %.2f of the calls are raw", share)
		}
	})
}

// The monitor wakes at the next tick, which must come even if the process makes no further call.
func TestTicksFollowARawCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := new(Guard)
		for range busySyscalls + 1 { // The first call starts the count.
			if g.allowsRaw() {
				t.Fatal("a call is raw before the monitor has seen a timer")
			}
		}
		for left := int32(ticksPerPeriod); left > 0; left-- {
			if got := g.ticksLeft.Load(); got != left || !g.allowsRaw() {
				t.Fatalf("%d ticks are left, want %d and a raw call", got, left)
			}
			time.Sleep(tickInterval)
			synctest.Wait()
		}
		if g.allowsRaw() || g.timer.Stop() {
			t.Error("the raw period has not ended")
		}
	})
}

func TestEveryRawPeriodBeginsWithAnOrdinaryCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const gap = 700 * time.Microsecond
		g := new(Guard)
		lastOrdinary := time.Now()
		for range 5000 {
			time.Sleep(gap)
			if !g.allowsRaw() {
				lastOrdinary = time.Now()
			}
			if since := time.Since(lastOrdinary); since > rawPeriod {
				t.Fatalf("all calls of %v were raw", since)
			}
		}
	})
}
