package gossip

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/membership/member"
)

// oneWay drops what one node sends to another, by TCP, UDP or both.
func (h *harness) oneWay(lost func(from, to netip.AddrPort) bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.blocked = lost
}

// reach takes the place of mesh.Reach.
func (n *testNode) reach(ctx context.Context, addr netip.AddrPort, req member.ReachRequest) (member.ReachReply, error) {
	if _, err := n.identify(ctx, addr); err != nil {
		return member.ReachReply{}, err
	}
	n.harness.mu.Lock()
	other := n.harness.nodes[addr]
	n.harness.mu.Unlock()
	if other == nil {
		return member.ReachReply{}, errors.New("test: connection reset")
	}
	return other.AnswerReach(ctx, req)
}

// tryJoin makes a node try to join for a while, and returns why it could not.
func (n *testNode) tryJoin(timeout time.Duration) error {
	n.harness.t.Helper()
	done := make(chan error, 1)
	go func() { done <- n.Join(n.ctx) }()
	select {
	case err := <-done:
		return err
	case <-time.After(timeout):
		return n.JoinError()
	}
}

// A node that nobody can reach at its advertised address is kept out, and both sides log why.
func TestUnreachableNodeIsRejected(t *testing.T) {
	t.Parallel()
	cases := []struct {
		name  string
		setup func(h *harness, seed *testNode) (at netip.AddrPort, advertise netip.AddrPort)
		want  error
		says  member.Reachability
	}{
		{"nobody there", func(*harness, *testNode) (at, adv netip.AddrPort) {
			return at, netip.MustParseAddrPort("10.0.0.9:9")
		}, member.ErrUnreachable, member.ReachNoAnswer},
		{"another process there", func(h *harness, seed *testNode) (at, adv netip.AddrPort) {
			return at, h.open(h.config("other"), at).addr
		}, member.ErrUnreachable, member.ReachWrongProcess},
		{"dials out and cannot be dialled", func(h *harness, seed *testNode) (at, adv netip.AddrPort) {
			h.oneWay(func(from, to netip.AddrPort) bool { return from == seed.addr && to != seed.addr })
			return at, adv
		}, member.ErrUnreachable, member.ReachNoAnswer},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			virtual(t, func(t *testing.T, h *harness) {
				nodes, names := startMany(h, LAN, 1)
				seed := nodes[0]
				cfg := h.config("x", seed.seed())
				cfg.Profile = LAN
				at, adv := c.setup(h, seed)
				cfg.Advertise = adv
				x := h.open(cfg, at)
				began := time.Now()
				err := x.tryJoin(5 * time.Second)
				if !errors.Is(err, c.want) || x.Joined() {
					t.Fatalf("after %v: %v, joined %v", time.Since(began), err, x.Joined())
				}
				h.sleep(3 * time.Minute)
				if got := seed.Snapshot().Version; got > 1 {
					t.Errorf("the seed saw %d changes: %v; want only %v", got-1, seed.Snapshot().Names(), names)
				}
				if got := strings.Count(x.logs.String(), "seed rejected this node"); got != 1 {
					t.Errorf("x says %d times that it is refused; want once:\n%s", got, x.logs)
				}
				for _, n := range []*testNode{x, seed} {
					if logs := n.logs.String(); !strings.Contains(logs, c.says.String()) {
						t.Errorf("%s does not say %q:\n%s", n.cfg.Name, c.says, logs)
					}
				}
			})
		})
	}
}

// A node that advertises the address of its seed does not mistake the seed for itself, and does not
// bootstrap.
func TestAdvertisingTheSeed(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, _ := startMany(h, LAN, 1)
		seed := nodes[0]
		cfg := h.config("x", seed.seed())
		cfg.Advertise = seed.addr
		x := h.open(cfg, netip.AddrPort{})
		h.mu.Lock()
		h.nodes[seed.addr] = seed // the seed answers there, not x
		h.mu.Unlock()
		if err := x.tryJoin(20 * time.Second); !errors.Is(err, member.ErrUnreachable) || x.Joined() {
			t.Errorf("got %v, joined %v", err, x.Joined())
		}
		if !strings.Contains(x.logs.String(), "seed rejected this node") {
			t.Errorf("x does not say why:\n%s", x.logs)
		}
	})
}

// A node does not join by a seed that advertises a wrong address, and tells the seed so.
func TestUnreachableSeed(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		cfg := h.config("a")
		cfg.Advertise = netip.MustParseAddrPort("10.0.0.9:9")
		a := h.open(cfg, netip.AddrPort{})
		a.mustJoin()
		b := h.open(h.config("b", a.seed()), netip.AddrPort{})
		if err := b.tryJoin(5 * time.Second); !errors.Is(err, member.ErrUnreachable) || !strings.Contains(err.Error(), "advertises 10.0.0.9:9") {
			t.Errorf("got %v", err)
		}
		if !strings.Contains(a.logs.String(), "cannot reach this node's advertised address") {
			t.Errorf("the seed does not know:\n%s", a.logs)
		}
	})
}

// A loopback address is of no use to members that have other addresses.
func TestLoopbackIsRefused(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		a := h.start("a")
		cfg := h.config("b", a.seed())
		cfg.Advertise = netip.MustParseAddrPort("127.0.0.1:7102")
		b := h.open(cfg, netip.AddrPort{})
		began := time.Now()
		err := b.Join(t.Context())
		if !errors.Is(err, member.ErrLoopback) || time.Since(began) > 5*time.Second {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
		if logs := a.logs.String(); !strings.Contains(logs, member.ReachLoopback.String()) {
			t.Errorf("the seed does not say why:\n%s", logs)
		}
	})
}

// A node that others can reach does not join a member on a loopback address. Others that join by it
// would take themselves for that member. Nodes that are all on loopback addresses join each other.
func TestSeedOnLoopback(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		at := func(port uint16) netip.AddrPort { return netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), port) }
		a := h.open(h.config("a"), at(7101))
		a.mustJoin()
		b := h.open(h.config("b", a.seed()), netip.AddrPort{})
		err := b.Join(t.Context())
		if !errors.Is(err, member.ErrLoopback) || !strings.Contains(err.Error(), `member "a" advertises 127.0.0.1:7101`) || !strings.Contains(err.Error(), "--bind") {
			t.Errorf("got %v", err)
		}
		c := h.open(h.config("c", a.seed()), at(7102))
		c.mustJoin()
		waitMembers(t, time.Minute, []*testNode{a, c}, "a", "c")
	})
}

// Without UDP a node is let in, and both sides log it.
func TestTCPOnlyNodeIsAdmitted(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		a := h.start("a")
		cfg := h.config("b", a.seed())
		cfg.Profile = Local
		b := h.open(cfg, netip.AddrPort{})
		h.noUDP.Store(true)
		b.mustJoin()
		for _, n := range []*testNode{a, b} {
			if logs := n.logs.String(); !strings.Contains(logs, "UDP") {
				t.Errorf("%s says nothing of UDP:\n%s", n.cfg.Name, logs)
			}
		}
	})
}
