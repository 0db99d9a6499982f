package gossip

import (
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// startBridged starts six members, and a last one that reaches only the first.
func startBridged(h *harness, events Events) (others []*testNode, names []string, last *testNode) {
	others, names = startMany(h, LAN, 6)
	cfg := h.config("last", others[0].seed())
	cfg.Profile, cfg.Events = LAN, events
	last = h.startConfig(cfg)
	h.sleep(5 * time.Second)
	h.cut(func(a, b netip.AddrPort) bool { return a == last.addr && b != others[0].addr })
	h.sleep(20 * time.Second)
	return others, names, last
}

// The member announces an incarnation above that of its death, so it has nothing to refute.
func TestBridgedMemberNoticesThatItWasCutOff(t *testing.T) {
	t.Parallel()
	for _, outage := range []time.Duration{0, 21100 * time.Millisecond, 42200 * time.Millisecond, 84400 * time.Millisecond} { // after it was dropped
		virtual(t, func(t *testing.T, h *harness) {
			var reconnects atomic.Int32
			others, names, last := startBridged(h, Events{OnReconnect: func() { reconnects.Add(1) }})
			if n := reconnects.Load(); n != 0 {
				t.Errorf("%d reconnects without a silence", n)
			}
			h.cut(func(a, _ netip.AddrPort) bool { return a == last.addr })
			waitMembers(t, time.Minute, others, names...)
			h.sleep(outage)
			before := reconnects.Load()
			h.cut(nil)
			waitMembers(t, time.Minute, others, append([]string{"last"}, names...)...)
			testkit.Eventually(t, 5*time.Second, "OnReconnect", func() bool { return reconnects.Load() > before })
		})
	}
}

func TestBridgedMemberGivesUpWithoutUDP(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		_, _, last := startBridged(h, Events{})
		h.noUDP.Store(true)
		h.cut(nil)
		h.sleep(time.Minute)
		before, _ := last.health("last")
		last.packets.Store(0)
		h.sleep(30 * time.Second)
		if after, _ := last.health("last"); after.Incarnation > before.Incarnation {
			t.Errorf("the incarnation has risen from %d to %d", before.Incarnation, after.Incarnation)
		}
		if n := last.packets.Load(); n > 700 { // Gossip sends up to 550, and pinging all members would add 360.
			t.Errorf("%d packets in 30 seconds", n)
		}
	})
}

func TestFewExchangesWithABridgeStallAtOnce(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		_, _, last := startBridged(h, Events{})
		last.stallsDials.Store(true)
		h.sleep(9 * time.Second)
		if n := last.stalled.Load(); n > 3*maxBridgeExchanges { // Probes and discovery dial too.
			t.Errorf("%d dials are waiting", n)
		}
	})
}

// Discovery announces a process again for the members that still listed its predecessor.
func TestAnnouncementSpreadsWithoutUDP(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 6)
		h.noUDP.Store(true)
		h.sleep(time.Minute)
		nodes[0].announce()
		own, _ := nodes[0].health(names[0])
		h.sleep(100 * time.Millisecond)
		for _, n := range nodes {
			if m, _ := n.health(names[0]); m.Incarnation < own.Incarnation {
				t.Errorf("%s knows the incarnation %d, want %d", n.cfg.Name, m.Incarnation, own.Incarnation)
			}
		}
	})
}
