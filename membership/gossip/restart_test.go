package gossip

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership/internal/discovery"
	"github.com/meshnode/meshnode/membership/member"
)

// A process that is restarted at once receives a beacon while it listens, regardless of SWIM's
// random probes.
func TestQuickRestartReceivesBeacon(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 16)
		h.sleep(time.Minute) // until the broadcast queues are empty
		nodes[0].crash()
		again, follower := h.open(h.lanConfig(names[0]), nodes[0].addr), nodes[1]
		// Only one member gets through, so that a packet by chance is unlikely.
		h.cut(func(a, b netip.AddrPort) bool {
			return (a == again.addr || b == again.addr) && a != follower.addr && b != follower.addr
		})
		h.sleep(2*follower.tune.ProbeInterval + 10*time.Millisecond)
		// If a periodic push/pull comes first, the follower is a member already and needs no hint.
		_, met := again.roster.At(follower.addr)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		_ = again.Join(ctx) // the first round contacts the senders of beacons
		if !met && !again.hasAsked(follower.addr) {
			t.Errorf("no beacon from %v", follower.addr)
		}
	})
}

// A node has lost its only other member, and looks for it at its address. The cluster that has the
// address now must not take that for a new node which wants to join.
func TestLastMemberDoesNotJoinForeignCluster(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		ours := startPair(h, "a", "b")
		theirs := startForeignCluster(t, h, ours[1], ours[:1])
		theirs[1].AddCandidate(ours[0].addr, 0) // as after a packet from there
		h.sleep(10 * time.Second)
		waitMembers(t, time.Second, ours[:1], "a")
		waitMembers(t, time.Second, theirs, "x", "y")
		if logs := theirs[1].logs.String(); !strings.Contains(logs, discovery.ErrForeignCluster.Error()) {
			t.Errorf("it does not say why:\n%s", logs)
		}
	})
}

// startForeignCluster crashes a member, and later starts a cluster of x and y, with y at its address.
func startForeignCluster(t *testing.T, h *harness, lost *testNode, survivors []*testNode) []*testNode {
	lost.crash()
	waitMembers(t, time.Minute, survivors, "a")
	h.sleep(timingOf(Local).DeadRetention + time.Second) // gossip to the dead is over
	survivors[0].waitDeadForgotten()
	x := h.start("x")
	y := h.open(h.config("y", x.seed()), lost.addr)
	y.mustJoin()
	return []*testNode{x, y}
}

// A node without seeds starts at an address that a running cluster has as a seed, or remembers from
// an earlier run. It is contacted by that cluster while it listens.
func TestNodeAtAbsentPeerAddressJoins(t *testing.T) {
	t.Parallel()
	for _, as := range []string{"seed", "known peer"} {
		for _, away := range []time.Duration{time.Second, 2 * time.Minute} {
			virtual(t, func(t *testing.T, h *harness) {
				gone := h.open(h.config("c"), netip.AddrPort{})
				gone.crash()
				nodes, _ := startMany(h, LAN, 1)
				cfg := h.config("b", nodes[0].seed())
				if cfg.Profile = LAN; as == "seed" {
					cfg.Join.Seeds = append(cfg.Join.Seeds, gone.seed())
				} else {
					cfg.Join.KnownPeers = []member.KnownPeer{gone.known()}
				}
				h.startConfig(cfg)
				h.sleep(away)
				cfg = h.config("c")
				cfg.Profile, cfg.Join.Bootstrap = LAN, false
				c := h.open(cfg, gone.addr)
				if c.mustJoin(); strings.Contains(c.logs.String(), "bootstrapping a new cluster") {
					t.Errorf("a %s that was away for %v:\n%s", as, away, c.logs)
				}
			})
		}
	}
}

// Another node that begins a cluster at the address of a known peer is left alone.
func TestForeignNodeAtAbsentPeerAddress(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		gone := h.open(h.config("c"), netip.AddrPort{})
		gone.crash()
		a := h.start("a")
		cfg := h.config("b", a.seed())
		cfg.Join.KnownPeers = []member.KnownPeer{gone.known()}
		b := h.startConfig(cfg)
		foreign := h.open(h.config("x"), gone.addr)
		foreign.mustJoin()
		h.sleep(20 * time.Second)
		waitMembers(t, 0, []*testNode{a, b}, "a", "b")
		waitMembers(t, 0, []*testNode{foreign}, "x")
	})
}

// The first node, which has no seeds, is restarted with the same configuration, while the others
// list it as live, dead or left. It rejoins them and never bootstraps.
func TestSeedlessNodeRejoinsAfterRestart(t *testing.T) {
	t.Parallel()
	key, long := make([]byte, 32), testkit.Size(2*time.Minute, 10*time.Minute)
	for _, tt := range []struct {
		name  string
		nodes int
		key   []byte
		leave bool
		self  bool // its only seed is itself
		noUDP bool
		away  time.Duration
	}{
		{"at once", 3, nil, false, false, false, 0},
		{"at once, its own seed", 3, nil, false, true, false, 0},
		{"at once, of five", 5, nil, false, false, false, 0},
		{"at once, encrypted", 3, key, false, false, false, 0},
		{"while it is suspected", 5, nil, false, false, false, 5 * time.Second},
		{"when it is known to be dead", 3, nil, false, false, false, time.Minute},
		{"after it has left", 3, nil, true, false, false, 0},
		{"after long", 3, nil, false, false, false, long},
		{"after long, encrypted", 3, key, false, false, false, long},
		{"at once, without UDP", 3, nil, false, false, true, 0},
		{"after a moment, without UDP", 3, nil, false, false, true, 300 * time.Millisecond},
		{"after a moment, encrypted, without UDP", 3, key, false, false, true, 300 * time.Millisecond},
		{"when it is known to be dead, without UDP", 3, nil, false, false, true, time.Minute},
		{"after long, without UDP", 3, nil, false, false, true, long},
	} {
		t.Run(tt.name, func(t *testing.T) {
			virtual(t, func(t *testing.T, h *harness) {
				config := func(name string, seeds ...string) Config {
					cfg := h.lanConfig(name, seeds...)
					cfg.GossipKey = tt.key
					return cfg
				}
				h.noUDP.Store(tt.noUDP)
				first := h.startConfig(config("a"))
				nodes, names := []*testNode{first}, []string{"a"}
				for i := range tt.nodes - 1 {
					nodes = append(nodes, h.startConfig(config(fmt.Sprintf("b%d", i), first.seed())))
					names = append(names, fmt.Sprintf("b%d", i))
				}
				waitMembers(t, time.Minute, nodes, names...)
				if tt.leave {
					if err := first.Leave(t.Context()); err != nil {
						t.Fatal(err)
					}
				}
				first.crash()
				h.sleep(tt.away)
				cfg := config("a")
				if tt.self {
					cfg.Join.Seeds = []string{first.seed()}
				}
				again := h.open(cfg, first.addr)
				began := time.Now()
				again.mustJoin()
				if others := again.roster.Others("a"); others == 0 {
					t.Errorf("it joined alone after %v:\n%s", time.Since(began), again.logs)
				}
				nodes[0] = again
				waitMembers(t, 5*time.Second, nodes, names...)
				t.Logf("back after %v", time.Since(began).Round(time.Millisecond))
				if strings.Contains(again.logs.String(), "bootstrapping a new cluster") {
					t.Errorf("it has founded a second cluster:\n%s", again.logs)
				}
			})
		})
	}
}
