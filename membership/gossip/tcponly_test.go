package gossip

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership/member"
)

// Where UDP is blocked, all members soon learn of a join, of new metadata and of a leave. Each node
// logs once in a while what is wrong, and which members are affected.
func TestPacketsBlocked(t *testing.T) {
	t.Parallel()
	t.Run("local-3", func(t *testing.T) { testPacketsBlocked(t, Local, 3) })
	t.Run("lan-3", func(t *testing.T) { testPacketsBlocked(t, LAN, 3) })
	t.Run("lan-6", func(t *testing.T) { testPacketsBlocked(t, LAN, 6) })
}

func testPacketsBlocked(t *testing.T, p Profile, n int) {
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, p, n)
		h.noUDP.Store(true)
		h.sleep(time.Minute)
		cfg := h.config("later", nodes[0].seed())
		cfg.Profile = p
		later := h.startConfig(cfg)
		with := append(slices.Clip(nodes), later)
		t.Logf("join known after %v", waitMembers(t, 10*time.Second, with, append(slices.Clone(names), "later")...))
		if err := later.SetState(member.StateDraining); err != nil {
			t.Fatal(err)
		}
		took := testkit.Eventually(t, 10*time.Second, "all know that it drains", func() bool {
			return !slices.ContainsFunc(nodes, func(n *testNode) bool {
				m, _ := n.Snapshot().Find("later")
				return m.State != member.StateDraining
			})
		})
		t.Logf("change known after %v", took)
		began := time.Now()
		if err := later.Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		later.crash()
		waitMembers(t, 10*time.Second-time.Since(began), nodes, names...)
		t.Logf("leave known after %v", time.Since(began))
		for _, n := range nodes {
			lines := strings.Count(n.logs.String(), "members are reachable by TCP but not UDP")
			if m, _ := n.health(names[0]); n != nodes[0] && !m.UDPBlocked || lines < 1 || lines > 3 {
				t.Errorf("%s: packets lost %v; %d lines:\n%s", n.cfg.Name, m.UDPBlocked, lines, n.logs)
			}
			if strings.Contains(n.logs.String(), "UDP probes failed") {
				t.Errorf("%s has a line for each probe:\n%s", n.cfg.Name, n.logs)
			}
		}
	})
}

// A node joins where UDP has been blocked from the beginning, so no node has noticed yet.
func TestPacketsBlockedFromTheBeginning(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		h.noUDP.Store(true)
		var nodes []*testNode
		var names, seeds []string
		for i := range 8 {
			cfg := h.config(fmt.Sprintf("n%02d", i), seeds...)
			cfg.Profile = LAN
			nodes, names = append(nodes, h.startConfig(cfg)), append(names, cfg.Name)
			seeds = []string{nodes[0].seed()}
		}
		t.Logf("agreed after %v", waitMembers(t, 5*time.Second, nodes, names...))
	})
}

// Once packets get through again, no node logs otherwise, and push/pulls are as rare as before.
func TestUDPRecovers(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 5)
		h.noUDP.Store(true)
		h.sleep(time.Minute)
		h.noUDP.Store(false)
		for _, n := range nodes {
			testkit.Eventually(t, 10*time.Second, n.cfg.Name+" says that packets get through", func() bool {
				return strings.Contains(n.logs.String(), "reachable by UDP again")
			})
			members, err := n.Members(t.Context())
			if err != nil || slices.ContainsFunc(members, func(m member.Info) bool { return m.UDPBlocked }) {
				t.Errorf("%s: %v, %v", n.cfg.Name, members, err)
			}
		}
		waitMembers(t, time.Second, nodes, names...)
	})
}

// A member that probes cannot reach for a moment is not worth a log line.
func TestBriefPacketLossIsNotLogged(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, _ := startMany(h, LAN, 3)
		for range 5 {
			h.noUDP.Store(true)
			h.sleep(2 * time.Second)
			h.noUDP.Store(false)
			h.sleep(20 * time.Second)
		}
		for _, n := range nodes {
			if strings.Contains(n.logs.String(), "by TCP but not UDP") {
				t.Errorf("%s: %s", n.cfg.Name, n.logs)
			}
		}
	})
}
