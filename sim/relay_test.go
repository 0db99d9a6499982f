package sim_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// wantWarnings checks what node i tells doctor and the console: the type of each warning, and its service or else its peer.
func wantWarnings(t *testing.T, c *sim.Cluster, i int, want ...string) {
	t.Helper()
	activity, err := adminrpc.Activity.Call(t.Context(), c.Node(i), nil, rpc.Peer(c.Member(i).Name))
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, w := range activity.Warnings {
		got = append(got, strings.TrimSpace(string(w.Type)+" "+cmp.Or(w.Service, w.Peer)))
	}
	if !slices.Equal(slices.Compact(got), want) {
		t.Errorf("node %d warns %+v, want %q", i, activity.Warnings, want)
	}
}

func mustStop(t *testing.T, c *sim.Cluster, i int) {
	t.Helper()
	if err := c.Stop(i); err != nil {
		t.Fatal(err)
	}
}

func TestCutLinkStopsNoHandoff(t *testing.T) {
	for _, security := range []string{"plain", "TLS"} {
		t.Run(security, func(t *testing.T) {
			cfg := sim.Config{Nodes: 5, Table: testTable, Setup: values.ServeWithHandoff}
			if security == "TLS" {
				withTLS(t, &cfg, nil)
			}
			testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
				values.SetAll(t, c.Node(0), 1)
				c.Link(0, 1).Cut()
				c.Crash(4)
				c.MustConverge(t, time.Minute)
				values.SetAll(t, c.Node(0), 2)
				wantWarnings(t, c, 0, "cut-link n001")
				results, _ := adminrpc.Ping.Gather(t.Context(), c.Node(1), nil)
				for _, r := range results {
					if r.Err != nil {
						t.Errorf("%s: %v", r.Peer, r.Err)
					}
				}

				mustStop(t, c, 2) // which may be the relay
				values.WantAll(t, c.Node(0), 2)
				mustStop(t, c, 1)
				values.WantAll(t, c.Node(0), 2)
			})
		})
	}
}

func TestLinkIsCutDuringALeave(t *testing.T) {
	for after := time.Duration(0); after < 60*time.Millisecond; after += 7 * time.Millisecond {
		testsim.Test(t, sim.Config{Table: testTable, Setup: values.ServeWithHandoff}, func(t *testing.T, c *sim.Cluster) {
			values.SetAll(t, c.Node(0), 1)
			time.AfterFunc(after, func() { c.Link(0, 1).Cut() })
			mustStop(t, c, 1)
			values.WantAll(t, c.Node(0), 1)
		})
	}
}

// Most indirect probes and most gossip miss the only path, as in hashicorp/serf issue 185.
func TestMemberBehindOneBridgeKeepsItsState(t *testing.T) {
	const nodes = 11
	testsim.Test(t, sim.Config{Nodes: nodes, Table: testTable, Setup: values.ServeWithHandoff}, func(t *testing.T, c *sim.Cluster) {
		values.SetAll(t, c.Node(0), 1)
		for i := range nodes - 1 {
			if i != 3 {
				c.Link(i, nodes-1).Cut()
			}
		}
		for range 90 {
			time.Sleep(time.Second)
			wantServers(t, c, nodes)
		}
		for i := range nodes {
			values.WantAll(t, c.Node(i), 1)
		}
	})
}

// Each outage may swallow a suspicion or its refutation. With eight nodes, the bridged member is suspected all the time.
func TestShortOutagesOfItsOnlyBridgeEvictNoMember(t *testing.T) {
	for _, nodes := range []int{3, 8} {
		t.Run(fmt.Sprint("local-", nodes), func(t *testing.T) { testOutagesOfABridge(t, nodes, membership.Local, 400*time.Millisecond) })
		t.Run(fmt.Sprint("lan-", nodes), func(t *testing.T) { testOutagesOfABridge(t, nodes, membership.LAN, 1600*time.Millisecond) })
	}
}

func testOutagesOfABridge(t *testing.T, nodes int, profile membership.Profile, outage time.Duration) {
	bridge, member := nodes-2, nodes-1
	testsim.Test(t, sim.Config{Nodes: nodes, Table: testTable, Profile: profile, Setup: values.Serve}, func(t *testing.T, c *sim.Cluster) {
		for i := range bridge {
			c.Link(i, member).Cut()
		}
		time.Sleep(outage * 25 / 2)
		for round := range 100 {
			c.Link(bridge, member).Set(func(l *sim.Link) { l.NoDials = round%5 == 4 }) // Some exchanges stall.
			repair := c.Change([]int{bridge}, nil, func(l *sim.Link) { l.Cut = true })
			time.Sleep(outage)
			repair()
			for range 73 { // The outages drift against the probes.
				time.Sleep(outage * 13 / 400)
				wantServers(t, c, nodes)
			}
		}
	})
}

func TestBridgedMemberThatHearsNothingIsDropped(t *testing.T) {
	const nodes, bridge, member = 7, 5, 6
	testsim.Test(t, sim.Config{Nodes: nodes, Table: testTable, Setup: values.Serve}, func(t *testing.T, c *sim.Cluster) {
		for i := range bridge {
			c.Link(i, member).Cut()
		}
		time.Sleep(20 * time.Second)
		c.OneWay(bridge, member).Cut()
		time.Sleep(20 * time.Second)
		wantServers(t, c, nodes-1)
	})
}

func TestCallsReturnToARepairedLink(t *testing.T) {
	testsim.Test(t, sim.Config{Table: testTable, Setup: values.Serve}, func(t *testing.T, c *sim.Cluster) {
		c.Link(0, 1).Cut()
		time.Sleep(time.Minute)
		values.SetAll(t, c.Node(0), 1)
		wantWarnings(t, c, 0, "cut-link n001")
		c.Link(0, 1).Restore()
		time.Sleep(10 * time.Second)
		wantWarnings(t, c, 0)
		before := c.Node(0).Stats()["relayed_calls"]
		if values.WantAll(t, c.Node(0), 1); before == 0 || c.Node(0).Stats()["relayed_calls"] != before {
			t.Errorf("%d calls were relayed, %d of them before the repair", c.Node(0).Stats()["relayed_calls"], before)
		}
	})
}

func TestCallsWithoutFailoverStillCrossARelay(t *testing.T) {
	cfg := sim.Config{Table: testTable, Setup: values.Serve, Node: func(_ int, cfg *node.Config) { cfg.Limits.ProbeTimeout = -1 }}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		values.SetAll(t, c.Node(0), 1)
		c.Link(0, 1).Cut()
		values.WantAll(t, c.Node(0), 1)
	})
}

func TestStuckHandoffIsReported(t *testing.T) {
	var broken atomic.Bool
	cfg := sim.Config{Nodes: 2, Table: testTable, Setup: func(i int, n *node.Node) {
		values.Serve(i, n)
		_ = n.OnHandoff("values", node.Handoff{Import: func(*node.Arrival) error { return nil }, Export: func(uint32, io.Writer) error {
			if broken.Load() {
				return errors.New("broken")
			}
			return nil
		}})
	}}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		values.SetAll(t, c.Node(0), 1)
		broken.Store(true)
		_ = c.Node(1).SetNodeServing(false)
		time.Sleep(25 * time.Second)
		wantWarnings(t, c, 0, "stuck-handoff values")
		wantWarnings(t, c, 1, "stuck-handoff values")
		broken.Store(false)
		time.Sleep(3 * time.Second)
		wantWarnings(t, c, 0)
	})
}

func wantServers(t *testing.T, c *sim.Cluster, want int) {
	t.Helper()
	if table := c.Node(0).TableOf("values"); table.Len() != want {
		t.Fatalf("the servers are %v, want %d", table.Members(), want)
	}
}

func TestMemberThatNobodyCanDialHandsOffItsKeys(t *testing.T) {
	testsim.Test(t, sim.Config{Nodes: 4, Table: testTable, Setup: values.ServeWithHandoff}, func(t *testing.T, c *sim.Cluster) {
		values.SetAll(t, c.Node(0), 1)
		repair := c.Change(nil, []int{3}, func(l *sim.Link) { l.NoDials = true })
		for i := range 3 {
			c.Link(i, 3).HalfOpen()
		}
		time.Sleep(25 * time.Second)
		wantServers(t, c, 3)
		values.WantAll(t, c.Node(0), 1)
		wantWarnings(t, c, 3, "uncallable")

		c.Crash(2) // Its partitions open only after node 3 has confirmed that it does not hold them.
		time.Sleep(30 * time.Second)
		values.SetAll(t, c.Node(0), 2)

		repair()
		time.Sleep(15 * time.Second)
		wantServers(t, c, 3)
		values.WantAll(t, c.Node(0), 2)
	})
}

func noTCP(l *sim.Link) { l.NoStreams = true }

func TestMemberWithOnlyGossipIsNotWaitedFor(t *testing.T) {
	testsim.Test(t, sim.Config{Nodes: 4, Table: testTable, Setup: values.ServeWithHandoff}, func(t *testing.T, c *sim.Cluster) {
		values.SetAll(t, c.Node(0), 5)
		repair := c.Change(nil, []int{3}, noTCP)
		time.Sleep(25 * time.Second)
		values.ForKeys(t, func(key string) error {
			_, err := values.Get.Call(t.Context(), c.Node(0), nil, rpc.Key(key))
			return err
		})
		repair()
		time.Sleep(15 * time.Second)
		wantServers(t, c, 4)
		values.WantAll(t, c.Node(0), 5) // It has kept its state meanwhile.
	})
}

func TestLastServersUnreachableInboundKeepTheirKeys(t *testing.T) {
	testsim.Test(t, sim.Config{Table: testTable, Setup: values.ServeWithHandoff}, func(t *testing.T, c *sim.Cluster) {
		values.SetAll(t, c.Node(0), 1)
		c.Change(nil, nil, noTCP)
		time.Sleep(time.Minute)
		wantServers(t, c, 3)
		for i := range 3 {
			if got, err := values.Get.Call(t.Context(), c.Node(i), nil, rpc.Key(ownedBy(c, 1, i)[0])); err != nil || *got != 1 {
				t.Errorf("node %d: %v, %v", i, got, err)
			}
		}
	})
}

// An inline handler that blocks stops its connection, while gossip goes on.
func TestBusyMemberKeepsItsKeys(t *testing.T) {
	block := rpc.NewMethod[struct{}, struct{}]("values.Block", rpc.Inline())
	cfg := sim.Config{Table: testTable, Setup: func(i int, n *node.Node) {
		values.Serve(i, n)
		block.Handle(n, func(context.Context, *struct{}) (*struct{}, error) {
			time.Sleep(8 * time.Second)
			return nil, nil
		})
	}}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		c.Slow(2, 20*time.Millisecond)
		for range 60 {
			for i := range 2 {
				go func() { _, _ = block.Call(t.Context(), c.Node(i), nil, rpc.Peer("n002")) }()
			}
			time.Sleep(time.Second)
			wantServers(t, c, 3)
		}
	})
}

func TestOnlyServerRestartsBehindOneBridge(t *testing.T) {
	const server = 4
	setup := func(i int, n *node.Node) {
		if i == server {
			values.ServeWithHandoff(i, n)
		}
	}
	testsim.Test(t, sim.Config{Nodes: 5, Table: testTable, Setup: setup}, func(t *testing.T, c *sim.Cluster) {
		for i := 1; i < server; i++ {
			c.Link(i, server).Cut()
		}
		c.Crash(server)
		if err := c.Restart(server); err != nil {
			t.Fatal(err)
		}
		c.MustConverge(t, time.Minute)
		values.SetAll(t, c.Node(1), 1)
	})
}

func TestOnlyRelayIsFoundAgainAfterAnIdleClose(t *testing.T) {
	idle := func(_ int, cfg *node.Config) { cfg.Limits.Transport.IdleTimeout = 5 * time.Second }
	testsim.Test(t, sim.Config{Nodes: 12, Table: testTable, Profile: membership.Local, Node: idle}, func(t *testing.T, c *sim.Cluster) {
		for i := range 10 {
			c.Link(i, 11).Cut()
		}
		pingFrom := func(i int) error {
			_, err := adminrpc.Ping.Call(t.Context(), c.Node(i), nil, rpc.Peer("n011"))
			return err
		}
		for i := range 10 {
			c.Eventually(t, time.Minute, func() error { return pingFrom(i) })
		}
		for call := range 200 { // Some calls meet the backoff of the direct dial.
			time.Sleep(time.Duration(call*37%120) * 10 * time.Millisecond)
			if err := pingFrom(call % 10); err != nil {
				t.Fatal(err)
			}
		}
	})
}
