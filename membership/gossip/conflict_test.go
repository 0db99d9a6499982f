package gossip

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership/member"
)

func TestDuplicateNameIsRejected(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		a := h.start("a")
		b := h.start("b", a.seed())
		waitMembers(t, 3*time.Second, []*testNode{a, b}, "a", "b")
		before, _ := a.Snapshot().Find("b")

		for _, seed := range []*testNode{a, b} { // by another member, and by b itself
			second := h.open(h.config("b", seed.seed()), netip.AddrPort{})
			err := second.joinError(5 * time.Second)
			var taken *member.NameTakenError
			if !errors.As(err, &taken) || !errors.Is(err, member.ErrNameTaken) {
				t.Fatalf("got %v", err)
			}
			if taken.Name != "b" || taken.Addr != b.addr || taken.Boot != b.cfg.Meta.Boot {
				t.Errorf("got %+v", taken)
			}
			if text := err.Error(); !strings.Contains(text, `"b" is a live node at `+b.seed()) {
				t.Errorf("unclear: %s", text)
			}
			second.crash()
		}
		after, _ := a.Snapshot().Find("b")
		if after != before {
			t.Errorf("the first b was disturbed: %+v, before %+v", after, before)
		}
		if m, _ := a.health("b"); m.Health != member.HealthAlive || m.Addr != b.addr {
			t.Errorf("a sees b as %+v", m)
		}
		select {
		case err := <-b.Failed():
			t.Errorf("the first b failed: %v", err)
		default:
		}
	})
}

func TestDuplicateNameWhileBothJoin(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		older, younger := h.config("x"), h.config("x")
		older.Meta.State, younger.Meta.State = member.StateJoining, member.StateJoining
		y := h.open(younger, netip.AddrPort{})
		older.Join.Seeds = []string{y.seed()}
		o := h.open(older, netip.AddrPort{})
		if err := o.joinError(300 * time.Millisecond); !errors.Is(err, member.ErrNameNotReleased) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the older one got %v", err)
		}
		younger.Join.Seeds = []string{o.seed()}
		third := h.open(younger, netip.AddrPort{})
		if err := third.joinError(5 * time.Second); !errors.Is(err, member.ErrNameTaken) {
			t.Errorf("the younger one got %v", err)
		}
	})
}

func TestDuplicateNameAfterMergeStopsYounger(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		a := h.start("a")
		x := h.start("x", a.seed())
		waitMembers(t, 3*time.Second, []*testNode{a, x}, "a", "x")
		cut := map[netip.AddrPort]bool{a.addr: true, x.addr: true}
		h.cut(func(p, q netip.AddrPort) bool { return cut[p] != cut[q] })
		b := h.start("b")
		y := h.start("y", b.seed())
		second := h.start("x", b.seed())
		waitMembers(t, 3*time.Second, []*testNode{b, y, second}, "b", "x", "y")

		h.cut(nil)
		bridge := h.open(h.config("bridge", a.seed()), netip.AddrPort{})
		bridge.mustJoin()
		bridge.merge(b)
		select {
		case err := <-second.Failed():
			if !errors.Is(err, member.ErrNameTaken) || !strings.Contains(err.Error(), x.seed()) {
				t.Errorf("got %v", err)
			}
		case err := <-x.Failed():
			t.Fatalf("the older x failed: %v", err)
		case <-time.After(time.Minute):
			t.Fatal("nobody failed")
		}
		second.crash()
		all := []*testNode{a, x, b, y, bridge}
		waitMembers(t, time.Minute, all, "a", "b", "bridge", "x", "y")
		for _, n := range all {
			testkit.Eventually(t, time.Minute, n.cfg.Name+" knows the older x", func() bool {
				m, _ := n.Snapshot().Find("x")
				return m.Boot == x.cfg.Meta.Boot
			})
		}
	})
}

// A process that was paused until another one got its name notices that.
func TestReplacedNodeStops(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, Local, 4)
		old := nodes[3]
		h.cut(isolate(old))
		waitMembers(t, time.Minute, nodes[:3], names[:3]...)
		next := h.start(names[3], nodes[0].seed())
		waitMembers(t, time.Minute, append(nodes[:3:3], next), names...)
		h.cut(nil)
		healed := time.Now()
		select {
		case err := <-old.Failed():
			var taken *member.NameTakenError
			if !errors.As(err, &taken) || taken.Addr != next.addr {
				t.Errorf("got %v", err)
			}
		case err := <-next.Failed():
			t.Fatalf("the younger one failed: %v", err)
		case <-time.After(10 * time.Second):
			t.Fatal("nobody failed")
		}
		t.Logf("after %v", time.Since(healed))
		old.crash()
		h.sleep(time.Minute)
		for _, n := range append(nodes[:3:3], next) {
			if m, _ := n.Snapshot().Find(names[3]); m.Addr != next.addr {
				t.Errorf("%s sees %+v", n.cfg.Name, m)
			}
		}
	})
}

// A node that left may come back, at the same address or another one.
func TestReturnAfterLeave(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 3)
		for i := range 4 {
			gone := nodes[2]
			if err := gone.Leave(t.Context()); err != nil {
				t.Fatal(err)
			}
			gone.crash()
			at := netip.AddrPort{}
			if i%2 == 0 {
				at = gone.addr
			}
			cfg := h.config(names[2], nodes[0].seed())
			cfg.Profile = LAN
			nodes[2] = h.open(cfg, at)
			start := time.Now()
			nodes[2].mustJoin()
			for _, n := range nodes {
				testkit.Eventually(t, time.Minute, n.cfg.Name+" sees the new process", func() bool {
					m, _ := n.Snapshot().Find(names[2])
					return m.Boot == cfg.Meta.Boot && m.Addr == nodes[2].addr
				})
			}
			t.Logf("back after %v", time.Since(start))
		}
	})
}

// A member moves to another address while another one is cut off. After the cut, the latter accepts
// the successor at once, although it still believes the former process alive.
func TestMoveBehindPartition(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 6)
		former, _ := nodes[0].Snapshot().Find(names[2])
		h.cut(isolate(nodes[0]))
		nodes[2].crash()
		nodes[2] = h.start(names[2], nodes[1].seed())
		if m, ok := nodes[0].Snapshot().Find(names[2]); !ok || m != former {
			t.Fatalf("the node that is cut off lists %+v", m)
		}
		h.cut(nil)
		took := waitMembers(t, 8*time.Second, nodes, names...)
		t.Logf("agreed after %v", took.Round(time.Millisecond))
	})
}

// Two live processes have one name. A member that knows the older one and hears of the younger one
// does not take the older one for dead.
func TestLiveMemberIsNotReplaced(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 3)
		second := h.start(names[2]) // it bootstraps its own cluster
		before, _ := nodes[0].health(names[2])
		nodes[0].discovery.ReportConflict(names[2], nodes[2].addr, second.addr)
		h.sleep(time.Minute)
		if after, _ := nodes[0].health(names[2]); after != before {
			t.Errorf("it lists %+v, before %+v", after, before)
		}
	})
}

// Forged messages about a process cannot hit its successor.
func TestLookupMatchesBootID(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 3)
		former, _ := nodes[0].Snapshot().Find(names[2])
		if _, _, ok := nodes[0].list.Lookup(former.Name, former.Boot-1); ok {
			t.Error("Lookup returned the successor of the process")
		}
	})
}
