package node

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/pause"
	"github.com/meshnode/meshnode/internal/simulation/simnet"
	"github.com/meshnode/meshnode/internal/simulation/simtime"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/rpc"
)

// simCluster is a test cluster on a simulated network, with the LAN profile. The first node that
// starts is the seed of all others.
type simCluster struct {
	*harness
	network *simnet.Net
	hosts   map[string]*simnet.Host
}

func newSimCluster(t *testing.T) *simCluster {
	c := &simCluster{
		harness: newLab(t), hosts: map[string]*simnet.Host{},
		network: simnet.New(simnet.Config{Seed: 1, Link: simnet.Link{Latency: simnet.Constant(time.Millisecond)}}),
	}
	c.silence = true
	t.Cleanup(func() { pause.For(context.Background(), time.Minute) }) // memberlist's probes outlive their nodes
	c.edit = func(cfg *Config) {
		if c.hosts[cfg.Name] == nil {
			c.hosts[cfg.Name] = c.network.Host(cfg.Name, netip.AddrFrom4([4]byte{10, 0, 0, byte(len(c.hosts) + 1)}))
		}
		host := c.hosts[cfg.Name]
		cfg.Network, cfg.Bind, cfg.Profile = host.Boot(), netip.AddrPortFrom(host.Addr(), 7101).String(), membership.LAN
		cfg.Join.Bootstrap, cfg.Seeds = len(cfg.Seeds) == 0, cfg.Seeds[:min(len(cfg.Seeds), 1)]
	}
	return c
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
		if listed, _ := m.Members().Find(n.Name()); listed.Boot != n.boot || !m.TableOf("lab").Has(n.Name()) {
			t.Errorf("%s does not route to %s: it lists %+v", m.Name(), n.Name(), listed)
		}
	}
	for _, m := range members {
		if _, err := safe.Call(t.Context(), n, &job{Do: "call back"}, rpc.Peer(m.Name())); err != nil {
			t.Errorf("%s cannot call %s back: %v", m.Name(), n.Name(), err)
		}
		results, err := Ping.Gather(t.Context(), m, &PingRequest{})
		if err != nil || !slices.ContainsFunc(results, func(r rpc.Result[PingReply]) bool { return r.Peer == n.Name() && r.Err == nil }) {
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
			simtime.Test(t, func(t *testing.T) { run(t, newSimCluster(t).harness, secure) })
		})
		t.Run(fmt.Sprintf("loopback/tls=%v", secure), func(t *testing.T) { run(t, newLab(t), secure) })
	}
}

// Run does not wait for the other members, so a call can overtake the news of the join.
func TestCallBackToNodeThatIsNotListedYet(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		c := newSimCluster(t)
		callBack(c.harness)
		other := c.cluster("a", "c")[1]
		n := c.build(c.config("b"))
		go func() { _ = n.Run(t.Context()) }()
		_ = n.routing.waitView(t.Context(), func(v *view) bool { return v.peers["c"] != nil })
		if _, listed := other.Members().Find("b"); listed {
			t.Fatal("c lists b already")
		}
		if _, err := safe.Call(t.Context(), n, &job{Do: "call back"}, rpc.Peer("c")); err != nil {
			t.Error(err)
		}
	})
}

func TestUnknownNameFailsAtOnce(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		c := newSimCluster(t)
		c.do["call nobody"] = func(ctx context.Context, n *Node, _ *job) (*report, error) {
			return safe.Call(ctx, n, &job{}, rpc.Peer("nobody"))
		}
		b := c.cluster("a", "b")[1]
		for _, to := range []string{"nobody", "a"} {
			began := time.Now()
			_, err := safe.Call(t.Context(), b, &job{Do: "call nobody"}, rpc.Peer(to))
			if wantCode(t, err, rpc.NotFound); time.Since(began) > 20*time.Millisecond {
				t.Errorf("NotFound after %v", time.Since(began))
			}
		}
	})
}

// cut drops everything between one host and the others that are named.
func (c *simCluster) cut(one string, others ...string) simnet.RuleID {
	between := func(a, b *simnet.Host) bool { return a.Name() == one && slices.Contains(others, b.Name()) }
	return c.network.AddRule(simnet.Rule{
		Match: func(from, to *simnet.Host) bool { return between(from, to) || between(to, from) },
		Apply: func(l *simnet.Link) { l.Cut = true },
	})
}

func TestFaultyMembersDoNotBlockStart(t *testing.T) {
	each := func(fault func(*simnet.Host)) func(*simCluster) {
		return func(c *simCluster) {
			for _, name := range []string{"b", "c", "d"} {
				fault(c.hosts[name])
			}
		}
	}
	for name, tt := range map[string]struct {
		fault func(*simCluster)
		limit time.Duration
	}{
		"no fault":             {func(*simCluster) {}, 100 * time.Millisecond},
		"most have crashed":    {each((*simnet.Host).Kill), 100 * time.Millisecond},
		"one bad link":         {func(c *simCluster) { c.cut("joiner", "b") }, 600 * time.Millisecond},
		"one is frozen":        {func(c *simCluster) { c.hosts["b"].Pause() }, 600 * time.Millisecond},
		"most are frozen":      {each((*simnet.Host).Pause), 1200 * time.Millisecond},
		"most have lost power": {each((*simnet.Host).PowerOff), 1200 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			simtime.Test(t, func(t *testing.T) {
				c := newSimCluster(t)
				callBack(c.harness)
				a := c.cluster("a", "b", "c", "d")[0]
				tt.fault(c)
				defer each((*simnet.Host).Resume)(c)
				began := time.Now()
				n := c.start("joiner")
				if took := time.Since(began); took > tt.limit {
					t.Errorf("Start took %v, want at most %v", took, tt.limit)
				}
				if !a.Table().Has(n.Name()) {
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
			simtime.Test(t, func(t *testing.T) {
				c := newSimCluster(t)
				members := c.cluster(tt.members...)
				if tt.restart {
					c.start("x").Close()
				}
				var joiners []*Node
				var cuts []simnet.RuleID
				for _, name := range tt.joiners {
					cuts = append(cuts, c.cut(name, tt.members[1:]...))
					cfg := c.config(name)
					for _, other := range joiners {
						cfg.Seeds = append(cfg.Seeds, other.cfg.Bind)
					}
					n := c.build(cfg)
					go func() { _ = n.Start(t.Context()) }()
					joiners = append(joiners, n)
				}
				for _, wait := range []time.Duration{10 * time.Second, 80 * time.Second} {
					time.Sleep(wait)
					for _, n := range joiners {
						c.wantKeptOut(n, members)
					}
				}
				if names := members[0].Members().Names(); !tt.restart && len(names) != len(members) {
					t.Errorf("the seed lists %v", names)
				}
				for _, id := range cuts {
					c.network.RemoveRule(id)
				}
				agree(t, append(members, joiners...)...)
			})
		})
	}
}

// wantKeptOut checks that n owns no keys, and names the members that it cannot reach.
func (c *simCluster) wantKeptOut(n *Node, members []*Node) {
	c.t.Helper()
	ready, why := n.Ready()
	log := c.log(n.Name()).String()
	if ready || !errors.Is(n.routing.cluster.Load().JoinError(), membership.ErrUnreachable) {
		c.t.Errorf("%s: ready %v, %q", n.Name(), ready, why)
	}
	for i, m := range members {
		if m.Table().Has(n.Name()) {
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
	simtime.Test(t, func(t *testing.T) {
		c := newSimCluster(t)
		a := c.cluster("a", "b", "c", "d")[0]
		c.cut("a", "b")
		key := keysOf(a, "b", 1)[0]
		for end := time.Now().Add(90 * time.Second); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
			_, _ = safe.Call(t.Context(), a, &job{}, rpc.Key(key))
		}
		if log := c.log("a").String(); strings.Count(log, "passes calls on") != 2 {
			t.Errorf("%d relay warnings in 90 s, want 2", strings.Count(log, "passes calls on"))
		}
	})
}
