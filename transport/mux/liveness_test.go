package mux

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/sim/simtime"
	"github.com/meshnode/meshnode/transport/wire"
)

const after = 50 * time.Millisecond // Silence.After of these tests

// TestUnresponsivePeer checks that a peer that leaves a call unanswered is probed once. If it does
// not answer that either, its connection must accept no new calls. Calls with Yielding then end, as
// far as Yield allows it, and the others wait for their deadline.
func TestUnresponsivePeer(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		allowed := atomic.Int32{}
		allowed.Store(1)
		c, pings := silentPeer(t, Config{Liveness: Liveness{After: after, Yield: func() bool { return allowed.Add(-1) >= 0 }}}, false)
		start := time.Now()
		ask := func(w FailoverPolicy) <-chan answer {
			return goCall(context.Background(), c, &Request{Method: "m", Failover: w, Deadline: start.Add(time.Second)})
		}
		others := []<-chan answer{ask(NoProbe), ask(ProbeOnly)}
		first := ask(Yielding)
		synctest.Wait()
		same(t, "takes calls", c.usable(), true)
		is(t, "call", (<-first).err, ErrUnresponsive, false)
		same(t, "given up after", time.Since(start), 2*after)
		same(t, "takes calls", c.usable(), false)
		same(t, "pings", pings.Load(), 1)
		second := ask(Yielding) // as if it was about to be sent
		time.Sleep(3 * after)
		same(t, "asked about it", allowed.Load() < -1, true)
		same(t, "given up beyond what is allowed", len(second), 0)
		allowed.Store(1)
		is(t, "second call", (<-second).err, ErrUnresponsive, false)
		for _, other := range others {
			same(t, "other call", (<-other).err, context.DeadlineExceeded)
			same(t, "ended after", time.Since(start), time.Second)
		}
		counts(t, c.ep, peersUnresponsive, 1)
		c.ep.Close()
	})
}

// TestSlowPeerIsResponsive checks that a peer that answers pings is not silent, however long its
// calls take. It must be probed less and less often about the same calls, but soon about a new one.
func TestSlowPeerIsResponsive(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		c, pings := silentPeer(t, Config{Liveness: Liveness{After: after, Yield: func() bool { return true }}}, true)
		ctx, cancel := context.WithCancel(context.Background())
		first := goCall(ctx, c, &Request{Method: "m", Failover: Yielding})
		time.Sleep(2 * time.Second)
		if n := pings.Load(); n < 3 || n > 6 {
			t.Errorf("%d pings in two seconds", n)
		}
		time.Sleep(time.Hour)
		if n, limit := pings.Load(), int32(time.Hour/(maxProbeBackoff*after))+20; n < limit/2 || n > limit {
			t.Errorf("%d pings in an hour, want at most %d", n, limit)
		}
		before := pings.Load()
		second := goCall(ctx, c, &Request{Method: "m", Failover: ProbeOnly})
		time.Sleep(2*after + time.Millisecond)
		if n := pings.Load() - before; n < 1 || n > 2 {
			t.Errorf("%d pings for a new call", n)
		}
		same(t, "ended calls", len(first)+len(second), 0)
		cancel()
		<-first
		<-second
		before = pings.Load()
		time.Sleep(10 * time.Second) // less than the first keepalive
		same(t, "pings without calls", pings.Load(), before)
		counts(t, c.ep, peersUnresponsive, 0)
		c.ep.Close()
	})
}

// TestUnresponsivePeerRecovers checks that a silent peer accepts calls again once something arrives
// from it.
func TestUnresponsivePeerRecovers(t *testing.T) {
	c := newConn(&Endpoint{}, nil, &wire.Hello{}, true)
	c.liveness.remote = &remote{}
	c.liveness.lastRead.Store(10)
	c.failOver()
	same(t, "silent", c.liveness.unresponsive(), true)
	c.failOver()
	c.liveness.lastRead.Store(11)
	same(t, "silent", c.liveness.unresponsive(), false)
	same(t, "takes calls", c.usable(), true)
	c.failOver()
	same(t, "silent once more", c.liveness.unresponsive(), true)
	counts(t, c.ep, peersUnresponsive, 2)
}

// TestLateLivenessCheckIsIgnored checks that a check that runs late does not mark the peer as
// unresponsive, because this process may have been paused.
func TestLateLivenessCheckIsIgnored(t *testing.T) {
	lastRead := atomic.Int64{}
	q := livenessProbe{timeouts: func() (int64, int64) { return int64(100), 0 }, lastRead: &lastRead}
	q.addLocked(1000)
	look := func(at int64, want probeAction) {
		t.Helper()
		same(t, "verdict", q.checkLocked(at, 1), want)
	}
	look(1099, probeNone)
	look(1100, probePing)
	look(1500, probeNone) // 300 late
	same(t, "next look", q.next, 1600)
	look(1600, probeTimedOut)
	lastRead.Store(1650)
	look(1700, probeNone)
	same(t, "next look", q.next, 1750+q.threshold-100)
}
