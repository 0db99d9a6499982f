package membership

import (
	"fmt"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// plain returns a config for profile LAN without Bootstrap.
func (h *harness) plain(name string, seeds ...string) Config {
	cfg := h.config(name, seeds...)
	cfg.Profile, cfg.Join.Bootstrap = LAN, false
	return cfg
}

// A node that heard from nobody while it listened has founded a cluster. When it hears from its
// real cluster, it goes back to joining, and calls OnRejoin before it joins.
func TestLoneFounderGoesBack(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		a := h.startConfig(h.plain("a"))
		b := h.startConfig(h.plain("b", a.seed()))
		c := h.startConfig(h.plain("c", a.seed()))
		agree(t, time.Minute, []*testNode{a, b, c}, "a", "b", "c")
		a.crash()
		h.cut(func(x, y netip.AddrPort) bool { return x == a.addr || y == a.addr })
		var alone atomic.Int32
		var again *testNode
		cfg := h.plain("a")
		cfg.Events.OnRejoin = func() {
			if !again.Joined() {
				alone.Add(int32(1 + again.roster.others("a")))
			}
		}
		again = h.open(cfg, a.addr)
		began := time.Now()
		again.mustJoin()
		if took := time.Since(began); took < LAN.tuning().listen || took > 4*time.Second {
			t.Errorf("it listened for %v", took)
		}
		log := again.logs.String()
		for _, want := range []string{"it founds the cluster", "no member gave a sign within 3s", "start it with seeds there (--join)", `"level":"warn"`} {
			if !strings.Contains(log, want) {
				t.Errorf("it does not say %q:\n%s", want, log)
			}
		}
		h.cut(nil)
		took := agree(t, 10*time.Second, []*testNode{again, b, c}, "a", "b", "c")
		t.Logf("one cluster %v after the cut was healed", took)
		eventually(t, 10*time.Second, "it has joined", again.Joined)
		back := strings.Count(again.logs.String(), "goes back to joining")
		if int(alone.Load()) != back {
			t.Errorf("it went back to joining %d times before it had joined, and says so %d times:\n%s", alone.Load(), back, again.logs)
		}
		// Either members that probed it have learned of it from its answers, or they have not.
		if counted := strings.Count(again.logs.String(), "counts this node in already"); back+counted != 1 {
			t.Errorf("it says %d and %d times how it has found them:\n%s", back, counted, again.logs)
		}
		if again.Failed(); len(again.life.failed) > 0 {
			t.Error("it wants to stop")
		}
	})
}

// A founder goes back to joining and loses its cluster again before it has joined. It then listens
// as long as at its start before it founds a cluster once more.
func TestLoneFounderListensAgain(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		others := pairOf(h, "b", "c")
		cfg := h.plain("a")
		back := make(chan time.Time, 1)
		cfg.Events.OnRejoin = func() {
			h.cut(func(_, _ netip.AddrPort) bool { return true })
			back <- time.Now()
		}
		a := h.startConfig(cfg)
		h.pass(time.Minute)
		a.AddCandidate(others[0].addr, others[0].cfg.Meta.Boot)
		began := <-back
		a.mustJoin()
		if took := time.Since(began); took < LAN.tuning().listen {
			t.Errorf("it founded a cluster again after %v:\n%s", took, a.logs)
		}
	})
}

// The packets of a joining node arrive before gossip knows it. They must not count as those of
// another cluster, or the founder would lose its keys and state.
func TestFounderStaysForWhoJoins(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		cfg := h.plain("a")
		var again atomic.Int32
		cfg.Events.OnRejoin = func() { again.Add(1) }
		a := h.startConfig(cfg)
		cfg = h.plain("b", "10.9.9.9:7101") // nobody is at this seed
		cfg.Meta.State = StateJoining
		b := h.open(cfg, netip.AddrPort{})
		a.AddCandidate(b.addr, b.cfg.Meta.Boot)
		h.pass(5 * LAN.tuning().probeInterval) // time to check the candidate
		if !a.Joined() || again.Load() > 0 {
			t.Errorf("joined %v, again %d:\n%s", a.Joined(), again.Load(), a.logs)
		}
	})
}

// Packets of strangers do not make a founder leave its cluster. A node does not check any address
// if the sender lacks the gossip key.
func TestCandidatesThatProveEmpty(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		cfg := h.plain("a")
		cfg.Events.OnRejoin = func() { t.Error("it went back to joining") }
		a := h.startConfig(cfg)
		sealed := h.plain("s")
		sealed.GossipKey = make([]byte, 16)
		s := h.startConfig(sealed)
		stranger := netip.MustParseAddrPort("10.66.0.1:7")
		plain, err := a.sealPacket([]byte("a message"))
		if err != nil {
			t.Fatal(err)
		}
		for range 20 {
			a.noteSender(stranger, plain, time.Now())
			s.noteSender(stranger, plain, time.Now())
			if len(s.candidates.queue) > 0 || len(a.candidates.queue) > 1 {
				t.Fatalf("%d and %d candidates wait", len(a.candidates.queue), len(s.candidates.queue))
			}
			h.pass(time.Second)
		}
		if hints := a.candidates.hints(); len(hints) > 0 || !a.Joined() {
			t.Errorf("it goes on looking at %v", hints)
		}
		for i := range 10 * candidateBacklog {
			a.noteSender(netip.AddrPortFrom(stranger.Addr(), uint16(i+1)), plain, time.Now())
		}
		h.pass(time.Minute)
		if hints := a.candidates.hints(); len(hints) > 0 || !a.Joined() {
			t.Errorf("after a flood it goes on looking at %v", hints)
		}
	})
}

// All nodes have the same name as their only seed, and it resolves to the addresses of all of them.
func TestOneNameForAllSeeds(t *testing.T) {
	for _, apart := range []time.Duration{0, 5 * time.Second} {
		t.Run(apart.String(), func(t *testing.T) {
			virtual(t, func(t *testing.T, h *harness) {
				var addrs []netip.Addr
				for i := range 3 {
					addrs = append(addrs, netip.AddrFrom4([4]byte{10, 0, 1, byte(i + 1)}))
				}
				h.setHost("mesh.test", addrs...)
				var nodes []*testNode
				done := make(chan error, 3)
				for i, name := range []string{"a", "b", "c"} {
					n := h.open(h.plain(name, "mesh.test:7101"), netip.AddrPortFrom(addrs[i], 7101))
					nodes = append(nodes, n)
					go func() { done <- n.Join(t.Context()) }()
					if i < 2 {
						h.pass(apart)
					}
					if i == 0 && apart > 0 && n.Joined() {
						t.Error("the first is ready alone, though others may be at the name's other addresses")
					}
				}
				took := agree(t, 3*time.Second, nodes, "a", "b", "c")
				for range nodes {
					if err := <-done; err != nil {
						t.Error(err)
					}
				}
				t.Logf("agreed after %v", took)
			})
		})
	}
}

// All nodes have a seed behind which any of them may answer, including the one that asks. That
// makes none of them found a cluster of its own.
func TestSeedBehindVirtualAddress(t *testing.T) {
	for seed := range uint64(10) {
		virtual(t, func(t *testing.T, h *harness) {
			vip := netip.MustParseAddrPort("10.0.9.9:7101")
			var at []netip.AddrPort
			for i := range 3 {
				at = append(at, netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 1, byte(i + 1)}), 7101))
			}
			next := seed
			own := map[netip.AddrPort]int{} // each node's first dozen connections lead to itself
			h.behind = func(from, to netip.AddrPort) netip.AddrPort {
				if to != vip {
					return to
				}
				if own[from]++; own[from] <= 12 {
					return from
				}
				next = next*6364136223846793005 + 1442695040888963407
				return at[next>>33%3]
			}
			var nodes []*testNode
			done := make(chan error, 3)
			for i, name := range []string{"a", "b", "c"} {
				n := h.open(h.plain(name, vip.String()), at[i])
				nodes = append(nodes, n)
				go func() { done <- n.Join(t.Context()) }()
			}
			took := agree(t, 5*time.Second, nodes, "a", "b", "c")
			for range nodes {
				if err := <-done; err != nil {
					t.Error(err)
				}
			}
			t.Logf("agreed after %v", took)
			for _, n := range nodes {
				if log := n.logs.String(); strings.Contains(log, "founds") || !strings.Contains(log, "leads back to this node") {
					t.Errorf("%s founded a cluster, or does not say what it met:\n%s", n.cfg.Name, log)
				}
			}
		})
	}
}

// Bootstrap founds a cluster if no seed answers, but not if one does or if the node has known
// peers.
func TestBootstrap(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		bootstrap := func(name string, seeds ...string) Config {
			cfg := h.plain(name, seeds...)
			cfg.Join.Bootstrap = true
			return cfg
		}
		a := h.startConfig(bootstrap("a", "10.0.0.99:7101", "nowhere.test:7101"))
		if !strings.Contains(a.logs.String(), "told to (bootstrap)") {
			t.Errorf("it does not say why it founded:\n%s", a.logs)
		}
		b := h.startConfig(bootstrap("b", "10.0.0.99:7101", a.seed()))
		agree(t, time.Minute, []*testNode{a, b}, "a", "b")
		cfg := bootstrap("c")
		cfg.Join.KnownPeers = []KnownPeer{{Name: "d", Addr: netip.MustParseAddrPort("10.0.0.99:7101")}}
		c := h.open(cfg, netip.AddrPort{})
		if err := c.joinError(time.Minute); err == nil || c.Joined() {
			t.Error("it founded a cluster though it knew a peer")
		}
		cfg = bootstrap("b", a.seed()) // its name is taken
		if err := h.open(cfg, netip.AddrPort{}).joinError(time.Minute); !strings.Contains(err.Error(), "is a live node") {
			t.Error(err)
		}
	})
}

// An address of this host at which nobody else can be counts as the node's own. One that may lead
// elsewhere does not.
func TestOwnAddresses(t *testing.T) {
	h := newHarness(t)
	nic := netip.MustParseAddr("10.1.1.1")
	cfg := h.config("a")
	cfg.Join.OnHost = func(a netip.Addr) bool { return a == nic }
	a := h.open(cfg, netip.AddrPort{})
	port := a.addr.Port()
	for _, tt := range []struct {
		addr string
		err  error
		own  bool
	}{
		{a.addr.String(), nil, true},
		{fmt.Sprintf("127.0.0.9:%d", port), errSelf, true},
		{"10.1.1.1:9", errSelf, true},
		{"10.1.1.2:9", errSelf, false},
		{fmt.Sprintf("[::1]:%d", port), errRefused, true},
		{fmt.Sprintf("[::1]:%d", port+1), errRefused, false},
		{fmt.Sprintf("127.0.0.2:%d", port), errRefused, false}, // another node may be about to start there
		{fmt.Sprintf("[::1]:%d", port), ErrGossipKeyMismatch, false},
	} {
		if got := a.ownAddr(netip.MustParseAddrPort(tt.addr), tt.err); got != tt.own {
			t.Errorf("%s, %v: own %v", tt.addr, tt.err, got)
		}
	}
}

// A founder logs only once that it founds the cluster, however long it is alone then or later.
func TestFounderSaysSoOnce(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		at := netip.MustParseAddrPort("10.9.9.9:7101")
		n := h.open(h.config("a", at.String()), at)
		n.mustJoin()
		said := func() int { return strings.Count(n.logs.String(), "it founds the cluster") }
		h.pass(time.Minute)
		if said() != 1 {
			t.Errorf("after a minute it has said so %d times; want once:\n%s", said(), n.logs)
		}
		b := h.start("b", at.String())
		agree(t, time.Minute, []*testNode{n, b}, "a", "b")
		b.crash()
		agree(t, time.Minute, []*testNode{n}, "a")
		h.pass(time.Minute)
		if said() != 1 {
			t.Errorf("alone again it has said so %d times; want once", said())
		}
	})
}

// A founder warns if nothing could lead it to a cluster at other addresses: if it has no seeds, or
// only its own address. A name may get other addresses, and Bootstrap is a decision.
func TestFounderAdvises(t *testing.T) {
	at := netip.MustParseAddrPort("10.0.1.1:7101")
	for _, tt := range []struct {
		seeds     []string
		bootstrap bool
		warns     bool
	}{
		{nil, false, true},
		{[]string{at.String()}, false, true},
		{[]string{at.String(), "mesh.test:7101"}, false, false},
		{[]string{at.String()}, true, false},
	} {
		virtual(t, func(t *testing.T, h *harness) {
			h.setHost("mesh.test", at.Addr())
			cfg := h.plain("a", tt.seeds...)
			cfg.Join.Bootstrap = tt.bootstrap
			n := h.open(cfg, at)
			n.mustJoin()
			log := n.logs.String()
			if !strings.Contains(log, "it founds the cluster") || strings.Contains(log, "start it with seeds there (--join)") != tt.warns {
				t.Errorf("seeds %v, bootstrap %v:\n%s", tt.seeds, tt.bootstrap, log)
			}
		})
	}
}
