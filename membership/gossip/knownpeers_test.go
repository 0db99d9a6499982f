package membership

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// known returns the node as others would remember it.
func (n *testNode) known() KnownPeer { return KnownPeer{Name: n.cfg.Name, Addr: n.addr} }

// A node without seeds, or with dead ones, rejoins by its known peers.
func TestKnownMembersLeadBack(t *testing.T) {
	t.Parallel()
	for name, seeds := range map[string][]string{"no seeds": nil, "dead seeds": {"127.0.0.1:1"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHarness(t)
			a := h.start("a")
			b := h.start("b", a.seed())
			gone := h.open(h.config("gone"), netip.AddrPort{})
			gone.crash()
			cfg := h.config("c", seeds...)
			cfg.Join.KnownPeers = []KnownPeer{gone.known(), b.known()}
			c := h.startConfig(cfg)
			agree(t, 3*time.Second, []*testNode{a, b, c}, "a", "b", "c")
		})
	}
}

// A node that finds none of its known peers founds nothing. It keeps looking, logs whom it did not
// reach, and joins the first of them that is back.
func TestKnownMembersAreWaitedFor(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	gone := h.open(h.config("a"), netip.AddrPort{})
	gone.crash()
	cfg := h.config("b")
	cfg.Join.KnownPeers = []KnownPeer{gone.known()}
	b := h.open(cfg, netip.AddrPort{})
	err := b.joinError(200 * time.Millisecond)
	var failed seedErrors
	if !errors.As(err, &failed) || len(failed) != 1 || !failed[0].known || !strings.Contains(err.Error(), "known peer a ("+gone.seed()+")") {
		t.Errorf("got %v", err)
	}
	if b.Joined() {
		t.Error("it says that it has joined")
	}
	if text := b.logs.String(); !strings.Contains(text, "no peer that this node knew could be joined") {
		t.Errorf("the log does not say so: %s", text)
	}
	a := h.open(h.config("a"), gone.addr)
	a.mustJoin()
	eventually(t, 5*time.Second, "b has joined", b.Joined)
	agree(t, 3*time.Second, []*testNode{a, b}, "a", "b")
}

// Nodes that know each other and are started at once form one cluster, and none counts as joined
// before. Each node is known to those that start after it.
func TestAllStartedAtOnce(t *testing.T) {
	for _, p := range []Profile{Local, LAN, WAN} {
		for _, n := range []int{2, 3, 5, 12} {
			t.Run(fmt.Sprintf("%v-%d", p, n), func(t *testing.T) {
				virtual(t, func(t *testing.T, h *harness) {
					cfgs, nodes, names := make([]Config, n), make([]*testNode, n), make([]string, n)
					addrs := make([]KnownPeer, n)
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
					took := agree(t, p.tuning().rejoin/2, nodes, names...)
					t.Logf("%v, %d nodes: all joined after %v, agreed %v later", p, n, time.Since(began)-took, took)
				})
			})
		}
	}
}

// A node waits for its known peers, with a long pause between its tries. It has joined as soon as a
// member finds it, whether it knew that member or not.
func TestKnownMembersCome(t *testing.T) {
	for _, who := range []string{"a", "stranger"} {
		for _, seeds := range [][]string{nil, {"127.0.0.1:1"}} {
			virtual(t, func(t *testing.T, h *harness) {
				gone := h.open(h.config("a"), netip.AddrPort{})
				gone.crash()
				cfg := h.config("b", seeds...)
				cfg.Profile, cfg.Join.KnownPeers = LAN, []KnownPeer{gone.known()}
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
				agree(t, time.Second, []*testNode{a, b}, "b", who)
				eventually(t, time.Second, "b has joined", b.Joined)
			})
		}
	}
}

// Two groups that formed in pairs merge as soon as a node comes that knows both. That is long
// before any of them would look for lost members.
func TestKnownPartsBecomeOne(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		start := func(name string, known ...KnownPeer) *testNode {
			cfg := h.config(name)
			cfg.Profile, cfg.Join.KnownPeers = LAN, known
			return h.startConfig(cfg)
		}
		a, c := start("a"), start("c")
		nodes := []*testNode{a, start("b", a.known()), c, start("d", c.known())}
		nodes = append(nodes, start("e", a.known(), c.known()))
		agree(t, LAN.tuning().rejoin/4, nodes, "a", "b", "c", "d", "e")
	})
}

// Known peers that come back in separate groups are brought together later. Peers that were met are
// no longer searched for.
func TestKnownMembersAreHealed(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		probe := h.open(h.config("c"), netip.AddrPort{})
		probe.crash()
		a := h.start("a")
		cfg := h.config("b")
		cfg.Join.KnownPeers = []KnownPeer{a.known(), probe.known()}
		b := h.startConfig(cfg)
		agree(t, time.Minute, []*testNode{a, b}, "a", "b")
		c := h.open(h.config("c"), probe.addr) // remembers no peers
		c.mustJoin()
		agree(t, 20*Local.tuning().rejoin, []*testNode{a, b, c}, "a", "b", "c")
	})
}

// A known address that now belongs to another cluster does not end the search. It is dropped once
// there is a cluster.
func TestKnownAddressOfAnotherCluster(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	other := h.config("other")
	other.Cluster = "elsewhere"
	o := h.startConfig(other)
	gone := h.open(h.config("a"), netip.AddrPort{})
	gone.crash()
	cfg := h.config("b", gone.seed())
	cfg.Join.KnownPeers = []KnownPeer{o.known()}
	b := h.open(cfg, netip.AddrPort{})
	if err := b.joinError(200 * time.Millisecond); !errors.Is(err, ErrClusterMismatch) || !strings.Contains(err.Error(), "deadline") {
		t.Errorf("got %v", err)
	}
	alone := h.config("c")
	alone.Join.KnownPeers = []KnownPeer{o.known()}
	c := h.open(alone, netip.AddrPort{})
	if err := c.joinError(10 * time.Second); !errors.Is(err, ErrClusterMismatch) || strings.Contains(err.Error(), "deadline") {
		t.Errorf("got %v early", err)
	}
}

// Known may hold anything. Only reachable addresses of other nodes are used, each once, and the
// first of them.
func TestUsableKnown(t *testing.T) {
	own := netip.MustParseAddrPort("10.0.0.1:7101")
	rapid.Check(t, func(t *rapid.T) {
		texts := []string{"10.0.0.1:7101", "10.0.0.2:7101", "[::ffff:10.0.0.2]:7101", "10.0.0.3:0", "0.0.0.0:7", "[::1]:7", "224.0.0.1:7"}
		cfg := Config{Name: "a", Advertise: own}
		n := rapid.IntRange(0, 2*MaxKnownPeers).Draw(t, "n")
		for i := range n {
			k := KnownPeer{Name: rapid.SampledFrom([]string{"a", "b", "", "x/y", "c"}).Draw(t, "name")}
			if text := rapid.SampledFrom(append(texts, "", "fresh")).Draw(t, "addr"); text == "fresh" {
				k.Addr = netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 1, byte(i >> 8), byte(i)}), 7101)
			} else if text != "" {
				k.Addr = netip.MustParseAddrPort(text)
			}
			cfg.Join.KnownPeers = append(cfg.Join.KnownPeers, k)
		}
		want := map[netip.AddrPort]bool{} // a straightforward second implementation
		for _, k := range cfg.Join.KnownPeers {
			addr := netip.AddrPortFrom(k.Addr.Addr().Unmap(), k.Addr.Port())
			if (k.Name == "b" || k.Name == "c") && addr != own && k.Addr.Port() != 0 && k.Addr.IsValid() &&
				!k.Addr.Addr().IsUnspecified() && !k.Addr.Addr().IsMulticast() && len(want) < MaxKnownPeers {
				want[addr] = true
			}
		}
		got := usablePeers(&cfg)
		if len(got) != len(want) {
			t.Fatalf("%d of %v; want %d", len(got), cfg.Join.KnownPeers, len(want))
		}
		for _, k := range got {
			if !want[k.Addr] {
				t.Fatalf("%v is not to be tried", k)
			}
		}
	})
}
