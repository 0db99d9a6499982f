package sim_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/shard"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// lose makes some nodes lose that share of the packets that they send, and of those that they receive. Without nodes, all do.
func lose(c *sim.Cluster, share float64, nodes ...int) (repair func()) {
	apply := func(l *sim.Link) { l.Loss = share }
	out, in := c.Change(nodes, nil, apply), c.Change(nil, nodes, apply)
	return func() {
		out()
		in()
	}
}

func lossOf(c *sim.Cluster, i int) int {
	self, _ := c.Node(i).Members().Find(c.Member(i).Name)
	return self.LossPercent
}

// wantPromptCalls checks that node 0 reaches all keys without a retransmission or a failover.
func wantPromptCalls(t *testing.T, c *sim.Cluster) {
	t.Helper()
	wantPromptCallsFrom(t, c, c.Node(0))
}

func wantPromptCallsFrom(t *testing.T, c *sim.Cluster, from rpc.Caller) {
	t.Helper()
	began := time.Now()
	if values.SetAll(t, from, 1); time.Since(began) > 40*time.Millisecond {
		t.Fatalf("calls took %v; the servers are %v", time.Since(began), c.Node(0).TableOf("values").Members())
	}
}

func TestLossyMemberGivesUpItsKeysAndReturns(t *testing.T) {
	for _, nodes := range []int{3, 6} {
		for _, share := range testkit.Size([]float64{0.3}, []float64{0.3, 0.5}) {
			t.Run(fmt.Sprint(nodes, " nodes, ", share), func(t *testing.T) {
				testsim.Test(t, sim.Config{Nodes: nodes, Table: testTable, Setup: values.Serve}, func(t *testing.T, c *sim.Cluster) {
					client, err := c.Client(t.Context(), 0)
					if err != nil {
						t.Fatal(err)
					}
					defer client.Close()
					values.SetAll(t, client, 1)
					repair := lose(c, share, 1)
					time.Sleep(time.Minute)
					for range 30 {
						wantPromptCalls(t, c)
						wantPromptCallsFrom(t, c, client)
						time.Sleep(2 * time.Second)
					}
					repair()
					time.Sleep(time.Minute)
					wantPrimaries(t, c, nodes)
				})
			})
		}
	}
}

func TestLossyMemberKeepsHandoffsAndShardGroups(t *testing.T) {
	cfg := sim.Config{Nodes: 4, Table: testTable, Setup: func(i int, n *node.Node) {
		values.ServeWithHandoff(i, n)
		jobs, _ := shard.New(n, "jobs", func(context.Context, string) error { return nil })
		jobs.Set(nil)
	}}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		lose(c, 0.2, 1)
		time.Sleep(time.Minute)
		own := c.Node(1)
		if lossOf(c, 1) == 0 || len(own.TableOf("values").Owned(own.Name())) == 0 || len(own.TableOf("jobs").Owned(own.Name())) == 0 {
			t.Errorf("with a loss of %d%%, the servers are %v and %v", lossOf(c, 1), own.TableOf("values").Members(), own.TableOf("jobs").Members())
		}
	})
}

// primaries returns how many servers own keys by node 0's table.
func primaries(c *sim.Cluster) (count int) {
	for _, share := range c.Node(0).TableOf("values").Shares() {
		count += min(share.Partitions, 1)
	}
	return count
}

func wantPrimaries(t *testing.T, c *sim.Cluster, want int) {
	t.Helper()
	if primaries(c) != want {
		t.Fatalf("the servers are %v; want %d primaries", c.Node(0).TableOf("values").Members(), want)
	}
}

// demote makes node 1 lose packets, and waits until node 0 has demoted it.
func demote(t *testing.T, c *sim.Cluster, share float64) {
	t.Helper()
	lose(c, share, 1)
	testkit.Eventually(t, time.Hour, "it is demoted", func() bool { return c.Node(0).TableOf("values").IsDemoted("n001") })
}

func TestLossDemotesAtMostAThirdOfTheServers(t *testing.T) {
	testsim.Test(t, sim.Config{Nodes: 6, Table: testTable, Setup: values.Serve}, func(t *testing.T, c *sim.Cluster) {
		lose(c, 0.15, 1, 2)
		time.Sleep(90 * time.Second)
		wantPrimaries(t, c, 4)
		_ = c.Node(5).SetNodeServing(false)
		time.Sleep(10 * time.Second)
		for range 20 {
			wantServers(t, c, 5)
			wantPrimaries(t, c, 4)
			time.Sleep(time.Second)
		}
	})
}

func TestDemotedReplicaKeepsAQuorumAfterACrash(t *testing.T) {
	cfg := sim.Config{Nodes: 4, Table: testTable, Setup: func(i int, n *node.Node) {
		if i > 0 {
			values.Serve(i, n)
		}
	}}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		demote(t, c, 0.12)
		c.Crash(2)
		for range 20 {
			if _, err := values.Get.Gather(t.Context(), c.Node(0), nil, rpc.Owners("alice", 3), rpc.Quorum(2), rpc.Timeout(time.Minute)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(300 * time.Millisecond)
		}
	})
}

func TestJoiningMemberOfAnotherServiceEndsNoDemotion(t *testing.T) {
	cfg := sim.Config{Nodes: 3, Table: testTable, Setup: func(i int, n *node.Node) {
		if i < 3 {
			values.Serve(i, n)
		}
	}}
	cfg.Node = func(i int, cfg *node.Config) {
		if i == 3 {
			cfg.Join.MinMembers = 100 // It stays in the state Joining for a while.
		}
	}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		demote(t, c, 0.2)
		_, _ = c.Add()
		testkit.Eventually(t, time.Minute, "it is listed", func() bool { return len(c.Node(0).Members().Members) == 4 })
		for range 100 {
			time.Sleep(100 * time.Millisecond)
			wantPrimaries(t, c, 2)
		}
	})
}

func TestAnyPrefersOtherServersAndGatherReachesADemotedOne(t *testing.T) {
	name := rpc.NewMethod[struct{}, string]("values.Name", rpc.Idempotent())
	cfg := sim.Config{Nodes: 4, Table: testTable, Setup: func(i int, n *node.Node) {
		if i == 1 || i == 2 {
			name.Handle(n, func(context.Context, *struct{}) (*string, error) { return new(n.Name()), nil })
		}
	}}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		demote(t, c, 0.12)
		wantAny := func(want string) {
			t.Helper()
			for range 5 {
				if got, err := name.Call(t.Context(), c.Node(0), nil, rpc.Any(rpc.RoundRobin), rpc.Timeout(time.Minute)); err != nil || *got != want {
					t.Fatalf("got %v, %v; want %s", got, err, want)
				}
			}
		}
		wantAny("n002")
		if all, err := name.Gather(t.Context(), c.Node(0), nil, rpc.Timeout(time.Minute)); err != nil || len(all) != 2 {
			t.Errorf("got %v, %v", all, err)
		}
		c.Crash(2)
		began := time.Now()
		if wantAny("n001"); time.Since(began) > 3900*time.Millisecond {
			t.Errorf("the calls have waited for gossip, for %v", time.Since(began))
		}
	})
}

func TestNoDemotionBesideAMemberThatDoesNotSupportIt(t *testing.T) {
	testsim.Test(t, sim.Config{Nodes: 4, Table: testTable, Setup: values.Serve}, func(t *testing.T, c *sim.Cluster) {
		demote(t, c, 0.2)
		for size := 512; c.Node(2).SetLabels(longLabels(size)) != nil; size-- { // The longest labels leave no room for the level.
		}
		testkit.Eventually(t, time.Minute, "all servers are primaries", func() bool { return primaries(c) == 4 })
		_ = c.Node(2).SetLabels(nil)
		testkit.Eventually(t, time.Minute, "it is demoted again", func() bool { return primaries(c) == 3 })
	})
}

func longLabels(bytes int) map[string]string {
	labels := map[string]string{}
	for i := 0; bytes > 0; i, bytes = i+1, bytes-50 {
		labels[fmt.Sprint("k", i)] = strings.Repeat("v", min(bytes, 50))
	}
	return labels
}

func TestLossOnASharedUplinkIsReportedWithItsLinks(t *testing.T) {
	testsim.Test(t, sim.Config{Table: testTable, Setup: values.Serve}, func(t *testing.T, c *sim.Cluster) {
		c.Link(0, 1).Loss(0.2)
		c.Link(0, 2).Loss(0.2)
		testkit.Eventually(t, time.Hour, "the healthy member reports loss", func() bool { return lossOf(c, 0) > 0 })
		if paths, err := adminrpc.CheckMTU.Call(t.Context(), c.Node(0), nil, rpc.Peer("n000")); err != nil || fmt.Sprint(paths.Lossy) != "[n001 n002]" {
			t.Errorf("got %v, %v", paths, err)
		}
	})
}

func TestOtherFaultsAreNotTakenForLossOrAWrongMTU(t *testing.T) {
	for name, fault := range map[string]func(*sim.Cluster){
		"loss everywhere": func(c *sim.Cluster) { lose(c, 0.3) },
		"one bad link":    func(c *sim.Cluster) { c.Change([]int{1}, []int{2}, func(l *sim.Link) { l.Loss = 0.5 }) },
		"partition":       func(c *sim.Cluster) { c.Isolate(1) },
		"busy processor":  func(c *sim.Cluster) { c.Slow(1, 100*time.Millisecond) },
		"slow link":       func(c *sim.Cluster) { c.Change(nil, []int{1}, func(l *sim.Link) { l.Bandwidth = 20_000 }) },
	} {
		t.Run(name, func(t *testing.T) {
			testsim.Test(t, sim.Config{Nodes: 4, Table: testTable}, func(t *testing.T, c *sim.Cluster) {
				fault(c)
				if paths, err := adminrpc.CheckMTU.Call(t.Context(), c.Node(0), nil, rpc.Peer("n000"), rpc.Timeout(time.Minute)); err != nil || len(paths.Dropping) > 0 {
					t.Errorf("the check of the MTU: %v, %v", paths, err)
				}
				for second := range 60 {
					if time.Sleep(time.Second); lossOf(c, second%4) > 0 {
						t.Fatalf("node %d blames itself", second%4)
					}
				}
			})
		})
	}
}
