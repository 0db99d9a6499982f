package membership

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// isolate cuts one node off from all others.
func isolate(n *testNode) func(a, b netip.AddrPort) bool {
	return func(a, b netip.AddrPort) bool { return a == n.addr && b != n.addr }
}

func TestMembersShowSuspicion(t *testing.T) {
	t.Parallel()
	for name, key := range map[string][]byte{"plain": nil, "encrypted": []byte("0123456789abcdef01234567")} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t)
			config := func(name string, seeds ...string) Config {
				cfg := h.config(name, seeds...)
				cfg.GossipKey = key
				return cfg
			}
			a := h.startConfig(config("a"))
			b := h.startConfig(config("b", a.seed()))
			c := h.startConfig(config("c", a.seed()))
			agree(t, 3*time.Second, []*testNode{a, b, c}, "a", "b", "c")
			if m, ok := a.health("c"); !ok || m.Health != HealthAlive || m.Incarnation == 0 || m.Zone != "z1" || m.Addr != c.addr {
				t.Errorf("a lists c as %+v", m)
			}
			h.cut(isolate(c))
			eventually(t, 3*time.Second, "a suspects c", func() bool {
				m, _ := a.health("c")
				return m.Health == HealthSuspect
			})
			if _, ok := a.Snapshot().Find("c"); !ok {
				t.Error("a suspect is missing in the snapshot")
			}
			before, _ := a.health("c")
			h.cut(nil)
			eventually(t, 3*time.Second, "c has refuted", func() bool {
				m, _ := a.health("c")
				return m.Health == HealthAlive && m.Incarnation > before.Incarnation
			})
		})
	}
}

func TestPartitionHeals(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		a := h.start("a")
		b, c, d := h.start("b", a.seed()), h.start("c", a.seed()), h.start("d", a.seed())
		all := []*testNode{a, b, c, d}
		agree(t, 3*time.Second, all, "a", "b", "c", "d")
		h.cut(func(x, y netip.AddrPort) bool {
			left := []netip.AddrPort{a.addr, b.addr}
			return slices.Contains(left, x) && !slices.Contains(left, y)
		})
		agree(t, Local.DetectionTime(4), all[:2], "a", "b")
		agree(t, Local.DetectionTime(4), all[2:], "c", "d")
		h.cut(nil)
		took := agree(t, 10*time.Second, all, "a", "b", "c", "d")
		t.Logf("healed after %v", took)
	})
}

func TestIsolatedNodeComesBack(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		a := h.start("a")
		b, c := h.start("b", a.seed()), h.start("c", a.seed())
		agree(t, 3*time.Second, []*testNode{a, b, c}, "a", "b", "c")
		h.cut(isolate(c))
		agree(t, Local.DetectionTime(3), []*testNode{a, b}, "a", "b")
		agree(t, 2*Local.DetectionTime(3), []*testNode{c}, "c")
		// Its only seed is gone, but there is a lost member.
		a.crash()
		h.cut(nil)
		agree(t, 10*time.Second, []*testNode{b, c}, "b", "c")
	})
}

func TestSeedThatComesLaterIsJoined(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		later := h.open(h.config("later"), netip.AddrPort{})
		later.crash()
		a := h.start("a")
		b := h.start("b", a.seed(), later.seed())
		agree(t, 3*time.Second, []*testNode{a, b}, "a", "b")
		again := h.open(h.config("later"), later.addr) // founds another cluster
		again.mustJoin()
		agree(t, 10*time.Second, []*testNode{a, b, again}, "a", "b", "later")
	})
}

// addCrashed makes nodes remember crashed members at addresses that silently drop everything.
func (h *harness) addCrashed(nodes []*testNode, crashed int) {
	h.mu.Lock()
	h.dark = func(to netip.AddrPort) bool { return to.Addr().As4()[0] == 10 }
	h.mu.Unlock()
	for i := range crashed {
		addr := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}), 7101)
		for _, n := range nodes {
			name := fmt.Sprintf("crashed%03d", i)
			n.roster.set(newMember(name, addr, n.cfg.Meta), time.Now())
			n.roster.end(name, time.Now())
		}
	}
}

// A partition heals as fast among many members that crashed for good as without any. They may have
// crashed before it or, up to the size of a round, during it.
func TestPartitionHealsAmongCrashed(t *testing.T) {
	cases := []struct {
		profile Profile
		during  int // how many of them crash during the partition
		within  time.Duration
	}{{Local, 0, 5 * time.Second}, {LAN, 0, 20 * time.Second}, {LAN, 24, 20 * time.Second}, {LAN, 120, 45 * time.Second}}
	for _, tt := range testkit.Size(cases[2:3], cases) {
		t.Run(fmt.Sprintf("%v-%d", tt.profile, tt.during), func(t *testing.T) {
			virtual(t, func(t *testing.T, h *harness) {
				nodes, names := startMany(h, tt.profile, 4)
				h.addCrashed(nodes, 120-tt.during)
				h.pass(time.Minute)
				h.cut(func(a, b netip.AddrPort) bool {
					return slices.ContainsFunc(nodes[:2], func(n *testNode) bool { return n.addr == a }) &&
						slices.ContainsFunc(nodes[2:], func(n *testNode) bool { return n.addr == b })
				})
				agree(t, 2*tt.profile.DetectionTime(4), nodes[:2], names[:2]...)
				agree(t, 2*tt.profile.DetectionTime(4), nodes[2:], names[2:]...)
				for _, n := range nodes {
					n.forgetTheDead()
				}
				h.addCrashed(nodes, tt.during)
				h.pass(time.Minute)
				h.cut(nil)
				t.Logf("healed after %v", agree(t, tt.within, nodes, names...).Round(time.Millisecond))
			})
		})
	}
}

// The members that were lost last are contacted in every round. The others take turns, and none is
// contacted twice before all were contacted once.
func TestRotationOfTheMissing(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		n := h.start("a")
		h.addCrashed([]*testNode{n}, 100)
		d := &discovery{c: n.Cluster, rnd: rand.New(rand.NewPCG(1, 1))}
		recent, rest := d.missingMembers()
		if len(recent) != healRecent || len(rest) != 100-healRecent {
			t.Fatalf("%d recent, %d others", len(recent), len(rest))
		}
		asked := map[string]int{}
		for range (len(rest) + 23) / 24 {
			for _, p := range d.rotate(rest, 24) {
				asked[p.key()]++
				d.lastTried = p.key()
			}
		}
		for _, p := range rest {
			if n := asked[p.key()]; n < 1 || n > 2 {
				t.Errorf("%s was asked %d times", p.key(), n)
			}
		}
	})
}

// A partition that lasts until gossip has forgotten the other side still heals.
func TestLongPartitionHeals(t *testing.T) {
	for _, p := range []Profile{Local, LAN, WAN} {
		t.Run(p.String(), func(t *testing.T) {
			virtual(t, func(t *testing.T, h *harness) {
				nodes, names := startMany(h, p, 6)
				side := map[netip.AddrPort]bool{nodes[0].addr: true, nodes[1].addr: true, nodes[2].addr: true}
				h.cut(func(a, b netip.AddrPort) bool { return side[a] != side[b] })
				agree(t, 2*p.DetectionTime(6), nodes[:3], names[:3]...)
				agree(t, 2*p.DetectionTime(6), nodes[3:], names[3:]...)
				for _, n := range nodes {
					n.forgetTheDead()
				}
				h.cut(nil)
				took := agree(t, 20*p.tuning().rejoin, nodes, names...)
				t.Logf("%v: healed after %v", p, took.Round(time.Millisecond))
			})
		})
	}
}

// Nodes do not look for members that left. They look for the dead, and do not forget them.
func TestWhoIsLookedFor(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 4)
		if err := nodes[2].Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		agree(t, time.Minute, nodes[:2], names[0], names[1], names[3])
		nodes[2].crash()
		nodes[3].crash()
		agree(t, time.Minute, nodes[:2], names[:2]...)
		lost := func() []string {
			var lost []string
			for _, m := range nodes[0].roster.lost() {
				lost = append(lost, m.Name)
			}
			return lost
		}
		eventually(t, time.Minute, "only the dead one is looked for", func() bool {
			return slices.Equal(lost(), names[3:])
		})
		h.pass(testkit.Size(5*time.Minute, time.Hour))
		if !slices.Equal(lost(), names[3:]) {
			t.Errorf("much later: %v", lost())
		}
		nodes[0].roster.prune(time.Now().Add(rememberDead))
		if len(lost()) > 0 {
			t.Errorf("after a day: %v", lost())
		}
	})
}

// When two clusters of one name merge, both sides log it and name each other.
func TestMergeIsLogged(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		one, other := pairOf(h, "a", "b"), pairOf(h, "x", "y")
		h.pass(newcomerAge + time.Second)
		p, err := one[0].inspect(t.Context(), target{}, other[0].addr)
		if err != nil {
			t.Fatal(err)
		}
		if err := one[0].joinPeer(t.Context(), p); err != nil {
			t.Fatal(err)
		}
		all := slices.Concat(one, other)
		agree(t, 10*time.Second, all, "a", "b", "x", "y")
		h.pass(10 * time.Second)
		for want, group := range map[string][]*testNode{
			`"our_members":["a","b"],"theirs":2,"their_members":["x","y"]`: one,
			`"our_members":["x","y"],"theirs":2,"their_members":["a","b"]`: other,
		} {
			logs := group[0].logs.String() + group[1].logs.String()
			if strings.Count(logs, "two groups of members") != 1 || !strings.Contains(logs, want) {
				t.Errorf("%s and %s say:\n%s", group[0].cfg.Name, group[1].cfg.Name, logs)
			}
		}
	})
}

// A healed partition, new nodes and a node that joins a cluster do not count as a merge of
// strangers.
func TestHealedPartitionIsNoMerge(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, Local, 4)
		h.pass(newcomerAge + time.Second)
		east := map[netip.AddrPort]bool{nodes[0].addr: true, nodes[1].addr: true}
		h.cut(func(x, y netip.AddrPort) bool { return east[x] != east[y] })
		agree(t, time.Minute, nodes[:2], names[:2]...)
		agree(t, time.Minute, nodes[2:], names[2:]...)
		e, f := h.start("new-1", nodes[2].seed()), h.start("new-2", nodes[2].seed())
		agree(t, time.Minute, append(nodes[2:], e, f), append(slices.Clone(names[2:]), "new-1", "new-2")...)
		h.pass(newcomerAge + time.Second)
		h.cut(nil)
		all := append(slices.Clone(nodes), e, f)
		agree(t, time.Minute, all, append(slices.Clone(names), "new-1", "new-2")...)
		h.pass(10 * time.Second)
		for _, n := range all {
			if logs := n.logs.String(); strings.Contains(logs, "two groups of members") {
				t.Errorf("%s says:\n%s", n.cfg.Name, logs)
			}
		}
	})
}
