package mux

import (
	"testing"
	"time"
)

func TestPeerClockIsConservativeUnderDrift(t *testing.T) {
	random := seeded(t)
	for _, rate := range []float64{0.9995, 1, 1.0005} {
		peerAt := func(local time.Duration) uint64 { return uint64(float64(local.Microseconds())*rate) + 1 }
		delay := func() time.Duration { return time.Duration(random.Int64N(int64(time.Millisecond))) }
		var clock peerClock
		for asked := time.Second; asked < time.Hour; asked += 10 * time.Second {
			read := asked + delay()
			clock.observe(peerAt(read), int64(asked), int64(read+delay()))
			later := asked + 10*time.Second
			if early := later - time.Duration(clock.earliest(peerAt(later))); early < 0 || early > minLease/2 {
				t.Fatalf("at the rate %v, a lease until %v ends %v early", rate, later, early)
			}
		}
	}
}

func TestPeerClockRecoversFromASuspension(t *testing.T) {
	var clock peerClock
	hour := uint64(time.Hour.Microseconds())
	clock.observe(hour, int64(time.Second), int64(2*time.Second))
	same(t, "the local time of the peer's hour", time.Duration(clock.earliest(hour)), time.Second)
}
