package gossip

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership/member"
)

// known returns the node as others would remember it.
func (n *testNode) known() member.KnownPeer {
	return member.KnownPeer{Name: n.cfg.Name, Addr: n.addr}
}

// A node without seeds, or with dead ones, rejoins by its known peers.
func TestJoinThroughKnownPeers(t *testing.T) {
	t.Parallel()
	for name, seeds := range map[string][]string{"no seeds": nil, "dead seeds": {"127.0.0.1:1"}} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T, h *harness) {
				a := h.start("a")
				b := h.start("b", a.seed())
				gone := h.open(h.config("gone"), netip.AddrPort{})
				gone.crash()
				cfg := h.config("c", seeds...)
				cfg.Join.KnownPeers = []member.KnownPeer{gone.known(), b.known()}
				c := h.startConfig(cfg)
				waitMembers(t, 3*time.Second, []*testNode{a, b, c}, "a", "b", "c")
			})
		})
	}
}

// A node that finds none of its known peers does not bootstrap. It retries, logs the unreachable
// peers, and joins the first of them that is back.
func TestKnownPeersPreventBootstrap(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		gone := h.open(h.config("a"), netip.AddrPort{})
		gone.crash()
		cfg := h.config("b")
		cfg.Join.KnownPeers = []member.KnownPeer{gone.known()}
		b := h.open(cfg, netip.AddrPort{})
		err := b.joinError(200 * time.Millisecond)
		var failed interface{ Unwrap() []error }
		if !errors.As(b.JoinError(), &failed) || len(failed.Unwrap()) != 1 || !strings.Contains(err.Error(), "known peer a ("+gone.seed()+")") {
			t.Errorf("got %v", err)
		}
		if b.Joined() {
			t.Error("it says that it has joined")
		}
		if text := b.logs.String(); !strings.Contains(text, "waiting to join a known peer") {
			t.Errorf("the log does not say so: %s", text)
		}
		a := h.open(h.config("a"), gone.addr)
		a.mustJoin()
		testkit.Eventually(t, 5*time.Second, "b has joined", b.Joined)
		waitMembers(t, 3*time.Second, []*testNode{a, b}, "a", "b")
	})
}

// Nodes that know each other and are started at once form one cluster, and none counts as joined
// before. Each node is known to those that start after it.
func TestAllStartedAtOnce(t *testing.T) {
	t.Parallel()
	for _, p := range []Profile{Local, LAN, WAN} {
		for _, n := range testkit.Size([]int{2, 5}, []int{2, 3, 5, 12}) {
			t.Run(fmt.Sprintf("%v-%d", p, n), func(t *testing.T) {
				virtual(t, func(t *testing.T, h *harness) {
					cfgs, nodes, names := make([]Config, n), make([]*testNode, n), make([]string, n)
					addrs := make([]member.KnownPeer, n)
					for i := range n {
						cfgs[i] = h.config(fmt.Sprintf("n%02d", i))
						cfgs[i].Profile = p
						probe := h.open(cfgs[i], netip.AddrPort{})
						addrs[i], names[i] = probe.known(), cfgs[i].Name
						probe.crash()
					}
					for i := range n {
						cfgs[i].Join.KnownPeers = addrs // including itself, which does no harm
						nodes[i] = h.open(cfgs[i], addrs[i].Addr)
					}
					joined := make(chan error, n)
					began := time.Now()
					for _, node := range nodes {
						go func() { joined <- node.Join(t.Context()) }()
					}
					for range n {
						if err := <-joined; err != nil {
							t.Fatal(err)
						}
					}
					took := waitMembers(t, timingOf(p).HealInterval/2, nodes, names...)
					t.Logf("%v, %d nodes: all joined after %v, agreed %v later", p, n, time.Since(began)-took, took)
				})
			})
		}
	}
}

// A node waits for its known peers, with a long pause between its tries. It has joined as soon as a
// member finds it, whether it knew that member or not.
func TestInboundJoinInterruptsBackoff(t *testing.T) {
	t.Parallel()
	for _, who := range []string{"a", "stranger"} {
		for _, seeds := range [][]string{nil, {"127.0.0.1:1"}} {
			virtual(t, func(t *testing.T, h *harness) {
				gone := h.open(h.config("a"), netip.AddrPort{})
				gone.crash()
				cfg := h.config("b", seeds...)
				cfg.Profile, cfg.Join.KnownPeers = LAN, []member.KnownPeer{gone.known()}
				b := h.open(cfg, netip.AddrPort{})
				if err := b.joinError(10 * time.Minute); !errors.Is(err, context.DeadlineExceeded) {
					t.Fatal(err)
				}
				at := gone.addr
				if who != "a" {
					at = netip.AddrPort{}
				}
				cfg = h.config(who, b.seed())
				cfg.Profile = LAN
				a := h.open(cfg, at)
				a.mustJoin()
				waitMembers(t, time.Second, []*testNode{a, b}, "b", who)
				testkit.Eventually(t, time.Second, "b has joined", b.Joined)
			})
		}
	}
}

// Two groups that formed in pairs merge as soon as a node comes that knows both. That is long
// before any of them would look for lost members.
func TestKnownPeersMergeGroups(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		start := func(name string, known ...member.KnownPeer) *testNode {
			cfg := h.config(name)
			cfg.Profile, cfg.Join.KnownPeers = LAN, known
			return h.startConfig(cfg)
		}
		a, c := start("a"), start("c")
		nodes := []*testNode{a, start("b", a.known()), c, start("d", c.known())}
		nodes = append(nodes, start("e", a.known(), c.known()))
		waitMembers(t, timingOf(LAN).HealInterval/4, nodes, "a", "b", "c", "d", "e")
	})
}

// Known peers that come back in separate groups are brought together later. Peers that were met are
// no longer searched for.
func TestLateKnownPeerIsJoined(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		probe := h.open(h.config("c"), netip.AddrPort{})
		probe.crash()
		a := h.start("a")
		cfg := h.config("b")
		cfg.Join.KnownPeers = []member.KnownPeer{a.known(), probe.known()}
		b := h.startConfig(cfg)
		waitMembers(t, time.Minute, []*testNode{a, b}, "a", "b")
		c := h.open(h.config("c"), probe.addr) // remembers no peers
		c.mustJoin()
		waitMembers(t, 20*timingOf(Local).HealInterval, []*testNode{a, b, c}, "a", "b", "c")
	})
}

// A known address that now belongs to another cluster does not end the search. It is dropped once
// there is a cluster.
func TestKnownAddressOfAnotherCluster(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		other := h.config("other")
		other.Cluster = "elsewhere"
		o := h.startConfig(other)
		gone := h.open(h.config("a"), netip.AddrPort{})
		gone.crash()
		cfg := h.config("b", gone.seed())
		cfg.Join.KnownPeers = []member.KnownPeer{o.known()}
		b := h.open(cfg, netip.AddrPort{})
		if err := b.joinError(200 * time.Millisecond); !errors.Is(err, member.ErrClusterMismatch) || !strings.Contains(err.Error(), "deadline") {
			t.Errorf("got %v", err)
		}
		alone := h.config("c")
		alone.Join.KnownPeers = []member.KnownPeer{o.known()}
		c := h.open(alone, netip.AddrPort{})
		if err := c.joinError(10 * time.Second); !errors.Is(err, member.ErrClusterMismatch) || strings.Contains(err.Error(), "deadline") {
			t.Errorf("got %v early", err)
		}
	})
}
