package mux

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/sim/simtime"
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

// serveRetriable makes one retriable call in virtual time, and runs serve as its handler.
func serveRetriable(t *testing.T, serve func(*testing.T, *Incoming)) {
	simtime.Test(t, func(t *testing.T) {
		l := &harness{t, memnet.New(64 << 10)}
		c, _ := l.pair(methods{"m": func(in *Incoming) {
			serve(t, in)
			_ = in.Reply(CodeOK, nil, nil)
		}})
		same(t, "answer", <-goCall(t.Context(), c, &Request{Method: "m", Retriable: true}), answer{code: CodeOK})
	})
}

func TestLateAttemptStartsOnlyAfterARenewal(t *testing.T) {
	serveRetriable(t, func(t *testing.T, in *Incoming) {
		ctx := in.Context()
		same(t, "may start on arrival", in.MayStart(ctx), true)
		time.Sleep(2 * minLease)
		same(t, "may start after the lease", in.MayStart(ctx), false)
		same(t, "renewal", in.AwaitStart(ctx), nil)
		same(t, "may start after the renewal", in.MayStart(ctx), true)
	})
}

func TestLeaseStaysValidOnlyWhileAnAttemptIsQueued(t *testing.T) {
	serveRetriable(t, func(t *testing.T, in *Incoming) {
		lease := in.Lease()
		stop := lease.KeepAlive()
		for began := time.Now(); time.Since(began) < time.Second && !t.Failed(); time.Sleep(time.Millisecond) {
			same(t, "valid while queued", lease.Valid(), true)
		}
		stop()
		time.Sleep(2 * minLease)
		same(t, "valid afterwards", lease.Valid(), false)
	})
}
