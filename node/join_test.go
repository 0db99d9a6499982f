package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim/simnet"
)

// newLANHarness is a simulated cluster with the LAN profile and a latency of 1 ms. The first node
// that starts is the seed of all others.
func newLANHarness(t *testing.T) *harness {
	l := newHarness(t)
	l.silence = true
	l.slowLinks(time.Millisecond)
	l.edit = func(cfg *Config) {
		cfg.Bind, cfg.Profile = l.addr(cfg.Name), membership.LAN
		cfg.Join.Bootstrap, cfg.Seeds = len(cfg.Seeds) == 0, cfg.Seeds[:min(len(cfg.Seeds), 1)]
	}
	return l
}

// callBack makes the action "call back" call the sender by name.
func callBack(l *harness) {
	l.do["call back"] = func(ctx context.Context, n *Node, _ *job) (*report, error) {
		info, _ := rpc.InfoFrom(ctx)
		return safe.Call(ctx, n, &job{}, rpc.Peer(info.Peer))
	}
}

// wantRouted checks, without waiting, that the members route to the process n.
func wantRouted(t *testing.T, n *Node, members ...*Node) {
	t.Helper()
	for _, m := range members {
		if listed, _ := m.Members().Find(n.Name()); listed.Boot != coreOf(n).boot || !m.TableOf("lab").Has(n.Name()) {
			t.Errorf("%s does not route to %s: it lists %+v", m.Name(), n.Name(), listed)
		}
	}
	for _, m := range members {
		if _, err := safe.Call(t.Context(), n, &job{Do: "call back"}, rpc.Peer(m.Name())); err != nil {
			t.Errorf("%s cannot call %s back: %v", m.Name(), n.Name(), err)
		}
		results, err := adminrpc.Ping.Gather(t.Context(), m, &adminrpc.PingRequest{})
		if err != nil || !slices.ContainsFunc(results, func(r rpc.Result[adminrpc.PingReply]) bool { return r.Peer == n.Name() && r.Err == nil }) {
			t.Errorf("Gather from %s misses %s: %+v, %v", m.Name(), n.Name(), results, err)
		}
	}
}

func TestMembersRouteToNodeWhenStartReturns(t *testing.T) {
	run := func(t *testing.T, l *harness, secure bool) {
		if edit := l.edit; secure {
			l.edit = nil
			l.secure()
			if addTLS := l.edit; edit != nil {
				l.edit = func(cfg *Config) { addTLS(cfg); edit(cfg) }
			}
		}
		callBack(l)
		a := l.start("a")
		c := l.start("c")
		wantRouted(t, c, a)
		b := l.start("b")
		wantRouted(t, b, a, c)

		b.Close()
		restart := l.config("b")
		restart.Bind = b.Addr().String()
		wantRouted(t, l.launch(restart), a, c)
	}
	for _, secure := range []bool{false, true} {
		t.Run(fmt.Sprintf("simulated/tls=%v", secure), func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) { run(t, newLANHarness(t), secure) })
		})
		t.Run(fmt.Sprintf("loopback/tls=%v", secure), func(t *testing.T) { run(t, newHarness(t), secure) })
	}
}

// Run does not wait for the other members, so a call can overtake the news of the join.
func TestCallBackToNodeThatIsNotListedYet(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := newLANHarness(t)
		callBack(c)
		other := c.cluster("a", "c")[1]
		n := c.build(c.config("b"))
		go func() { _ = n.Run(t.Context()) }()
		_ = coreOf(n).router.WaitView(t.Context(), func(v *routing.View) bool { return v.Peers["c"] != nil })
		if _, listed := other.Members().Find("b"); listed {
			t.Fatal("c lists b already")
		}
		if _, err := safe.Call(t.Context(), n, &job{Do: "call back"}, rpc.Peer("c")); err != nil {
			t.Error(err)
		}
	})
}

func TestUnknownNameFailsAtOnce(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := newLANHarness(t)
		c.do["call nobody"] = func(ctx context.Context, n *Node, _ *job) (*report, error) {
			return safe.Call(ctx, n, &job{}, rpc.Peer("nobody"))
		}
		b := c.cluster("a", "b")[1]
		for _, to := range []string{"nobody", "a"} {
			began := time.Now()
			_, err := safe.Call(t.Context(), b, &job{Do: "call nobody"}, rpc.Peer(to))
			if wantCode(t, err, rpc.Unavailable); time.Since(began) > 20*time.Millisecond {
				t.Errorf("Unavailable after %v", time.Since(began))
			}
		}
	})
}

func TestFaultyMembersDoNotBlockStart(t *testing.T) {
	each := func(fault func(*simnet.Host)) func(*harness) {
		return func(c *harness) {
			for _, name := range []string{"b", "c", "d"} {
				fault(c.Machine(name))
			}
		}
	}
	for name, tt := range map[string]struct {
		fault func(*harness)
		limit time.Duration
	}{
		"no fault":             {func(*harness) {}, 100 * time.Millisecond},
		"most have crashed":    {each((*simnet.Host).Kill), 100 * time.Millisecond},
		"one bad link":         {func(c *harness) { c.Cut("joiner", "b") }, 600 * time.Millisecond},
		"one is frozen":        {func(c *harness) { c.Freeze("b") }, 600 * time.Millisecond},
		"most are frozen":      {each((*simnet.Host).Pause), 1200 * time.Millisecond},
		"most have lost power": {each((*simnet.Host).PowerOff), 1200 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				c := newLANHarness(t)
				callBack(c)
				a := c.cluster("a", "b", "c", "d")[0]
				tt.fault(c)
				began := time.Now()
				n := c.start("joiner")
				if took := time.Since(began); took > tt.limit {
					t.Errorf("Start took %v, want at most %v", took, tt.limit)
				}
				if !a.ClusterTable().Has(n.Name()) {
					t.Error("the seed does not route to the joiner")
				}
			})
		})
	}
}

func TestNodeThatReachesOnlyItsSeedIsNotReady(t *testing.T) {
	for name, tt := range map[string]struct {
		members, joiners []string
		restart          bool
	}{
		"of two members":  {members: []string{"a", "b"}, joiners: []string{"x"}},
		"of four members": {members: []string{"a", "b", "c", "d"}, joiners: []string{"x"}},
		"after a restart": {members: []string{"a", "b", "c", "d"}, joiners: []string{"x"}, restart: true},
		// They must not found a second cluster.
		"two that reach each other": {members: []string{"a", "b", "c", "d"}, joiners: []string{"x", "y"}},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				c := newLANHarness(t)
				members := c.cluster(tt.members...)
				if tt.restart {
					c.start("x").Close()
				}
				var joiners []*Node
				for _, name := range tt.joiners {
					for _, member := range tt.members[1:] {
						c.Cut(name, member)
					}
					cfg := c.config(name)
					for _, other := range joiners {
						cfg.Seeds = append(cfg.Seeds, coreOf(other).cfg.Bind)
					}
					n := c.build(cfg)
					go func() { _ = n.Start(t.Context()) }()
					joiners = append(joiners, n)
				}
				for _, wait := range []time.Duration{10 * time.Second, 80 * time.Second} {
					time.Sleep(wait)
					for _, n := range joiners {
						wantRejected(c, n, members)
					}
				}
				if names := members[0].Members().Names(); !tt.restart && len(names) != len(members) {
					t.Errorf("the seed lists %v", names)
				}
				c.Heal()
				agree(t, append(members, joiners...)...)
			})
		})
	}
}

// wantRejected checks that n owns no keys, and names the members that it cannot reach.
func wantRejected(c *harness, n *Node, members []*Node) {
	c.t.Helper()
	ready, why := n.Ready()
	log := c.log(n.Name()).String()
	if ready || !errors.Is(coreOf(n).router.Cluster().JoinError(), membership.ErrUnreachable) {
		c.t.Errorf("%s: ready %v, %q", n.Name(), ready, why)
	}
	for i, m := range members {
		if m.ClusterTable().Has(n.Name()) {
			c.t.Errorf("%s gives keys to %s", m.Name(), n.Name())
		}
		want := fmt.Sprintf("%s at %v", m.Name(), m.Addr())
		if i > 0 && (!strings.Contains(why, want) || !strings.Contains(log, want)) {
			c.t.Errorf("%q is missing in the log or in the reason %q", want, why)
		}
	}
	if lines := strings.Count(log, `"level":"warn"`) + strings.Count(log, `"level":"error"`); lines > 20 {
		c.t.Errorf("%d warnings and errors in 90 s:\n%s", lines, log)
	}
}

func TestRelayWarningIsLoggedOncePerMinute(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := newLANHarness(t)
		a := c.cluster("a", "b", "c", "d")[0]
		c.Cut("a", "b")
		key := keysOf(a, "b", 1)[0]
		for end := time.Now().Add(90 * time.Second); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
			_, _ = safe.Call(t.Context(), a, &job{}, rpc.Key(key))
		}
		if log := c.log("a").String(); strings.Count(log, "through a relay") != 2 {
			t.Errorf("%d relay warnings in 90 s, want 2", strings.Count(log, "through a relay"))
		}
	})
}
