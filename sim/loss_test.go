package sim_test

import (
	"context"
	"fmt"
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
	began := time.Now()
	if values.SetAll(t, c.Node(0), 1); time.Since(began) > 40*time.Millisecond {
		t.Fatalf("calls took %v; the servers are %v", time.Since(began), c.Node(0).TableOf("values").Members())
	}
}

func TestLossyMemberGivesUpItsKeysAndReturns(t *testing.T) {
	for _, nodes := range []int{3, 6} {
		for _, share := range testkit.Size([]float64{0.3}, []float64{0.3, 0.5}) {
			t.Run(fmt.Sprint(nodes, " nodes, ", share), func(t *testing.T) {
				testsim.Test(t, sim.Config{Nodes: nodes, Table: testTable, Setup: values.Serve}, func(t *testing.T, c *sim.Cluster) {
					repair := lose(c, share, 1)
					time.Sleep(time.Minute)
					for range 30 {
						wantPromptCalls(t, c)
						time.Sleep(2 * time.Second)
					}
					repair()
					time.Sleep(time.Minute)
					wantServers(t, c, nodes)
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
		if lossOf(c, 1) == 0 || !own.TableOf("values").Has(own.Name()) || !own.TableOf("jobs").Has(own.Name()) {
			t.Errorf("with a loss of %d%%, the servers are %v and %v", lossOf(c, 1), own.TableOf("values").Members(), own.TableOf("jobs").Members())
		}
	})
}

func TestLossWithholdsAtMostAThirdOfTheServers(t *testing.T) {
	testsim.Test(t, sim.Config{Nodes: 6, Table: testTable, Setup: values.Serve}, func(t *testing.T, c *sim.Cluster) {
		lose(c, 0.15, 1, 2)
		time.Sleep(90 * time.Second)
		wantServers(t, c, 4)
		_ = c.Node(5).SetNodeServing(false)
		time.Sleep(10 * time.Second)
		for range 20 {
			wantServers(t, c, 5)
			time.Sleep(time.Second)
		}
	})
}

func TestLossyMemberReturnsOnlyIfItsPeersMissAServerToo(t *testing.T) {
	testsim.Test(t, sim.Config{Nodes: 3, Table: testTable, Setup: values.Serve}, func(t *testing.T, c *sim.Cluster) {
		lossy := c.Node(1)
		serves := func() bool { return lossy.TableOf("values").Has(lossy.Name()) }
		sees := func(i int) bool {
			_, ok := lossy.Members().Find(c.Member(i).Name)
			return ok
		}
		lose(c, 0.5, 1)
		testkit.Eventually(t, time.Hour, "it gives up its keys", func() bool { return !serves() })

		c.Link(1, 2).Cut() // Only node 0 can now confirm that node 2 is alive, and many of those answers are lost.
		wasWithheld := false
		testkit.Eventually(t, 24*time.Hour, "it declares node 2 dead", func() bool {
			if sees(0) == sees(2) {
				wasWithheld = sees(0) && !serves()
			}
			return wasWithheld && !sees(2)
		})
		for range 100 {
			if time.Sleep(10 * time.Millisecond); !sees(0) {
				break
			}
			if serves() && lossOf(c, 1) > 0 {
				t.Fatal("it has taken its keys back, although node 2 serves")
			}
		}

		c.Crash(2)
		testkit.Eventually(t, 5*time.Minute, "it serves beside the last other server", serves)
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
