package gossip

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership/internal/discovery"
	"github.com/meshnode/meshnode/membership/member"
)

// startPair starts two nodes that form a cluster.
func startPair(h *harness, a, b string) []*testNode {
	first := h.start(a)
	second := h.start(b, first.seed())
	waitMembers(h.t, 5*time.Second, []*testNode{first, second}, a, b)
	return []*testNode{first, second}
}

// A node does not join a cluster of the same name that has the address of a crashed member.
func TestLostAddressOfAnotherCluster(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		ours := startPair(h, "a", "b")
		lost := h.start("c", ours[0].seed())
		waitMembers(t, 5*time.Second, append(ours[:2:2], lost), "a", "b", "c")
		lost.crash()
		waitMembers(t, time.Minute, ours, "a", "b")
		h.sleep(timingOf(Local).DeadRetention + time.Second) // gossip to the dead is over
		x := h.open(h.config("x"), lost.addr)
		x.mustJoin()
		y := h.start("y", x.seed())
		waitMembers(t, 5*time.Second, []*testNode{x, y}, "x", "y")
		h.sleep(time.Minute)
		waitMembers(t, time.Second, ours, "a", "b")
		waitMembers(t, time.Second, []*testNode{x, y}, "x", "y")
		if logs := ours[0].logs.String() + ours[1].logs.String(); !strings.Contains(logs, `\"x\", with 1 more members, answers at`) ||
			!strings.Contains(logs, `where this node knew \"c\"`) || !strings.Contains(logs, "--cluster") {
			t.Errorf("it does not say who answers there:\n%s", logs)
		}
	})
}

// Each node logs once that a foreign cluster answers at a lost member's address, however often it
// probes there, even if the address was reassigned long after the crash.
func TestForeignClusterIsLoggedOnce(t *testing.T) {
	t.Parallel()
	for name, after := range map[string]time.Duration{"soon": timingOf(Local).DeadRetention + time.Second, "late": 5*time.Minute + 10*time.Second} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T, h *harness) {
				ours := startPair(h, "a", "b")
				lost := h.start("c", ours[0].seed())
				waitMembers(t, 5*time.Second, append(ours[:2:2], lost), "a", "b", "c")
				lost.crash()
				waitMembers(t, time.Minute, ours, "a", "b")
				h.sleep(after)
				x := h.open(h.config("x"), lost.addr)
				x.mustJoin()
				y := h.start("y", x.seed())
				waitMembers(t, 5*time.Second, []*testNode{x, y}, "x", "y")
				h.sleep(time.Minute)
				for _, n := range ours {
					logs := n.logs.String()
					if logged := strings.Count(logs, discovery.ErrForeignCluster.Error()); logged != 1 || !strings.Contains(logs, `where this node knew \"c\"`) {
						t.Errorf("%s says it %d times:\n%s", n.cfg.Name, logged, logs)
					}
				}
			})
		})
	}
}

// A node has a known peer whose address now belongs to a cluster of the same name. It does not join
// that cluster, and joins its own as soon as that is there.
func TestKnownAddressOfClusterWithSameName(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		theirs := startPair(h, "x", "y")
		cfg := h.config("a")
		cfg.Join.Bootstrap = false
		cfg.Join.KnownPeers = []member.KnownPeer{{Name: "b", Addr: theirs[0].addr}}
		a := h.open(cfg, netip.AddrPort{})
		if err := a.joinError(30 * time.Second); err == nil || !strings.Contains(err.Error(), `where this node knew "b"`) {
			t.Errorf("got %v", err)
		}
		waitMembers(t, time.Second, theirs, "x", "y")
	})
}

// Two clusters have the same name, and so do their nodes. One of them gets the address of a member
// that the other one has lost. They stay apart, and no node stops because of the names.
func TestLostAddressReusedWithSameNodeNames(t *testing.T) {
	t.Parallel()
	for _, pod := range testkit.Size([]string{"mesh-0"}, []string{"mesh-0", "mesh-1", "mesh-2"}) {
		t.Run(pod, func(t *testing.T) {
			virtual(t, func(t *testing.T, h *harness) {
				names := []string{"mesh-0", "mesh-1", "mesh-2"}
				prod := []*testNode{h.start(names[0])}
				for _, name := range names[1:] {
					prod = append(prod, h.start(name, prod[0].seed()))
				}
				waitMembers(t, 5*time.Second, prod, names...)
				rest := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == pod })
				staging := startPair(h, rest[0], rest[1])
				lost := prod[2]
				lost.crash()
				prod = prod[:2]
				waitMembers(t, time.Minute, prod, names[:2]...)
				h.sleep(timingOf(Local).DeadRetention + time.Second) // gossip to the dead is over
				next := h.open(h.config(pod, staging[0].seed()), lost.addr)
				next.mustJoin()
				staging = append(staging, next)
				waitMembers(t, 5*time.Second, staging, names...)
				h.sleep(testkit.Size(time.Minute, 10*time.Minute))
				waitMembers(t, time.Second, prod, names[:2]...)
				waitMembers(t, time.Second, staging, names...)
				logged := 0
				for _, n := range slices.Concat(prod, staging) {
					if len(n.life.failed) > 0 {
						t.Errorf("%s at %v wants to stop: %v", n.cfg.Name, n.addr, <-n.life.failed)
					}
					logs := n.logs.String()
					for _, bad := range []string{"another process has this node's name", "rejected a state merge"} {
						if strings.Contains(logs, bad) {
							t.Errorf("%s at %v says %q:\n%s", n.cfg.Name, n.addr, bad, logs)
						}
					}
					logged += strings.Count(logs, "may belong to another cluster")
				}
				if logged == 0 {
					t.Error("nobody says that there is another cluster")
				}
			})
		})
	}
}

// A node is restarted with its known peers. At the address of one it finds another cluster, with a
// process of its own name. It does not stop for that, and joins its own cluster when that is there.
func TestKnownAddressReusedWithSameNodeNames(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		theirs := startPair(h, "mesh-0", "mesh-1")
		cfg := h.lanConfig("mesh-0", "10.0.0.1:7101")
		cfg.Join.KnownPeers = []member.KnownPeer{{Name: "mesh-1", Addr: theirs[1].addr}}
		a := h.open(cfg, netip.AddrPort{})
		if err := a.joinError(time.Minute); !errors.Is(err, discovery.ErrForeignCluster) || !errors.Is(err, context.DeadlineExceeded) ||
			!strings.Contains(err.Error(), `"mesh-0" is the process at `+theirs[0].seed()) {
			t.Errorf("got %v", err)
		}
		b := h.open(h.lanConfig("mesh-1", a.seed()), netip.MustParseAddrPort("10.0.0.1:7101"))
		b.mustJoin()
		waitMembers(t, time.Minute, []*testNode{a, b}, "mesh-0", "mesh-1")
		h.sleep(time.Minute)
		waitMembers(t, time.Second, theirs, "mesh-0", "mesh-1")
	})
}

// All nodes of a cluster are restarted, at each other's former addresses. They find each other by
// their known peers, of which only the names still match.
func TestFullRestartWithSwappedAddresses(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		var at []netip.AddrPort
		for i := range 4 {
			at = append(at, netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 1, byte(i + 1)}), 7101))
		}
		names := []string{"mesh-0", "mesh-1", "mesh-2", "mesh-3"}
		var nodes []*testNode
		done := make(chan error, len(names))
		for i, name := range names {
			cfg := h.lanConfig(name)
			for j, addr := range at {
				if i != j {
					cfg.Join.KnownPeers = append(cfg.Join.KnownPeers, member.KnownPeer{Name: names[j], Addr: addr})
				}
			}
			n := h.open(cfg, at[(i+1)%len(at)])
			nodes = append(nodes, n)
			go func() { done <- n.Join(t.Context()) }()
			h.sleep(time.Duration(i) * time.Second)
		}
		waitMembers(t, 30*time.Second, nodes, names...)
		for range nodes {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
	})
}

// A node starts where another cluster has lost a member. It hears from that cluster before it has
// joined its own. It joins by its seeds.
func TestSeedsComeBeforeHints(t *testing.T) {
	t.Parallel()
	for range testkit.Size(1, 10) {
		virtual(t, func(t *testing.T, h *harness) {
			ours, theirs := startPair(h, "mesh-0", "mesh-1"), startPair(h, "mesh-0", "mesh-1")
			for i := range 10 {
				c := h.open(h.lanConfig("mesh-2", ours[0].seed()), netip.AddrPort{})
				c.addHint(theirs[0].addr)
				c.mustJoin()
				if m, ok := c.Snapshot().Find("mesh-0"); !ok || m.Addr != ours[0].addr {
					t.Fatalf("start %d: it has joined %v:\n%s", i, c.Snapshot().Names(), c.logs)
				}
				if err := c.Leave(t.Context()); err != nil {
					t.Fatal(err)
				}
				c.crash()
				waitMembers(t, time.Minute, ours, "mesh-0", "mesh-1")
			}
		})
	}
}

// The node does not stop because its name is taken in that other cluster either.
func TestNameConflictAtHintIsIgnored(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		theirs := startPair(h, "mesh-0", "mesh-1")
		c := h.open(h.lanConfig("mesh-0", "10.0.0.9:7101"), netip.AddrPort{})
		c.addHint(theirs[1].addr)
		if err := c.joinError(time.Minute); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
	})
}
