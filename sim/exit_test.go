package sim_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/node/shard"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

const recoveryTarget = 250 * time.Millisecond

func exitSizes() []int { return testkit.Size([]int{3, 5, 30}, []int{3, 5, 100, 300}) }

// wantRecovery checks that all keys are served within recoveryTarget.
func wantRecovery(t *testing.T, from ...rpc.Caller) {
	t.Helper()
	began := time.Now()
	var callers sync.WaitGroup
	for _, caller := range from {
		callers.Go(func() { values.SetAll(t, caller, 2) })
	}
	callers.Wait()
	if t.Log("all keys are served after", time.Since(began)); time.Since(began) > recoveryTarget {
		t.Errorf("want at most %v", recoveryTarget)
	}
}

func TestHandoffServiceRecoversAtOnceAfterACrash(t *testing.T) {
	for _, nodes := range exitSizes() {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			setup := func(i int, n *node.Node) {
				if i != 1 { // This caller omits nothing.
					values.ServeWithHandoff(i, n)
				}
			}
			testsim.Test(t, sim.Config{Nodes: nodes, Setup: setup}, func(t *testing.T, c *sim.Cluster) {
				client, err := c.Client(t.Context(), 0)
				if err != nil {
					t.Fatal(err)
				}
				defer client.Close()
				values.SetAll(t, client, 1)
				time.Sleep(5 * time.Second)
				lost := c.Node(0).TableOf("values").Owned("n002")
				lostKey := "0" // In a large cluster, none of the usual keys may be one.
				for i := 1; !slices.Contains(lost, c.Node(0).TableOf("values").Partition(lostKey)); i++ {
					lostKey = fmt.Sprint(i)
				}
				crashedAt := time.Now()
				c.Crash(2)
				go func() {
					_, err := values.Get.Call(t.Context(), c.Node(0), nil, rpc.Key(lostKey), rpc.Timeout(recoveryTarget))
					if t.Log("one of its keys is served after", time.Since(crashedAt)); err != nil {
						t.Error(err)
					}
				}()
				wantRecovery(t, c.Node(0), c.Node(1), client)
				if time.Sleep(recoveryTarget - time.Since(crashedAt)); sumOf(c, "partitions_orphaned") != uint64(len(lost)) {
					t.Errorf("%d of its %d partitions are open", sumOf(c, "partitions_orphaned"), len(lost))
				}
				if _, isListed := c.Node(0).Members().Find("n002"); !isListed || !c.Node(0).ClusterTable().Has("n002") {
					t.Error("the members and the other tables have not waited for gossip")
				}
				c.MustConverge(t, time.Minute)
				values.WantAll(t, client, 2)
			})
		})
	}
}

func TestShardKeysRunAgainAtOnceAfterACrashUnlessTheyHaveAQuorum(t *testing.T) {
	for _, nodes := range exitSizes() {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			const keys = 1000
			var running [2]atomic.Int64 // without and with a quorum
			setup := func(_ int, n *node.Node) {
				for i, name := range []string{"free", "voted"}[:min(2, 200/nodes+1)] {
					group, _ := shard.New(n, name, func(ctx context.Context, _ string) error {
						running[i].Add(1)
						defer running[i].Add(-1)
						<-ctx.Done()
						return nil
					}, shard.Quorum(1+i*(nodes/2)))
					var all []string
					for key := range keys {
						all = append(all, fmt.Sprint(key))
					}
					group.Set(all)
				}
			}
			testsim.Test(t, sim.Config{Nodes: nodes, Setup: setup}, func(t *testing.T, c *sim.Cluster) {
				time.Sleep(5 * time.Second)
				c.Crash(2)
				time.Sleep(time.Millisecond)
				took := testkit.Eventually(t, time.Minute, "the keys run", func() bool { return running[0].Load() == keys })
				if t.Log("all keys run after", took); took > recoveryTarget {
					t.Errorf("want at most %v", recoveryTarget)
				}
				if time.Sleep(2 * time.Second); running[1].Load() == keys {
					t.Error("the group with a quorum has not waited for its leases")
				}
			})
		})
	}
}

func provedExits(c *sim.Cluster) uint64 { return sumOf(c, "proved_exits") }

func sumOf(c *sim.Cluster, counter string) (sum uint64) {
	for i := range c.Len() {
		if n := c.Node(i); n != nil {
			sum += n.Stats()[counter]
		}
	}
	return sum
}

func isolateBy(c *sim.Cluster, i int, rule func(*sim.Link)) (repair func()) {
	out, in := c.Change([]int{i}, nil, rule), c.Change(nil, []int{i}, rule)
	return func() {
		out()
		in()
	}
}

func noUDP(l *sim.Link) { l.NoPackets = true }

func stopSidecar(c *sim.Cluster, i int) (restart func()) {
	restart = isolateBy(c, i, func(l *sim.Link) { l.RefuseDials = true })
	for j := range c.Len() {
		c.Link(i, j).Close()
	}
	return restart
}

func TestNoSingleFaultProvesAnExit(t *testing.T) {
	for name, fault := range map[string]func(*sim.Cluster) (repair func()){
		"a firewall rejects everything": func(c *sim.Cluster) func() {
			return isolateBy(c, 2, func(l *sim.Link) { rejectTCP(l); noUDP(l) })
		},
		"it rejects new connections, while nodes close old ones": func(c *sim.Cluster) func() {
			repair := isolateBy(c, 2, func(l *sim.Link) { l.RefuseDials, l.NoPackets = true, true })
			_, _ = adminrpc.CheckMTU.Call(context.Background(), c.Node(2), nil, rpc.Peer("n002"))
			return repair
		},
		"it follows a deliberate close": func(c *sim.Cluster) func() {
			_, _ = adminrpc.CheckMTU.Call(context.Background(), c.Node(2), nil, rpc.Peer("n002")) // It opens connections, and closes them.
			time.Sleep(time.Millisecond / 2)
			return isolateBy(c, 2, func(l *sim.Link) { rejectTCP(l); noUDP(l) })
		},
		"a sidecar restarts": func(c *sim.Cluster) func() { return stopSidecar(c, 2) },
		"it does so on a network without UDP": func(c *sim.Cluster) func() {
			isolateBy(c, 2, noUDP)
			time.Sleep(30 * time.Second)
			return stopSidecar(c, 2)
		},
		"only one link fakes all parts": func(c *sim.Cluster) func() {
			link := c.Link(1, 2).Set(rejectTCP).Set(noUDP).Close()
			return func() { link.Restore() }
		},
		"a pause": func(c *sim.Cluster) func() {
			c.Pause(2)
			return func() { c.Resume(2) }
		},
		"a slow link": func(c *sim.Cluster) func() {
			return isolateBy(c, 2, func(l *sim.Link) { l.Latency = sim.Constant(300 * time.Millisecond) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			testsim.Test(t, sim.Config{Nodes: 5, Table: testTable, Setup: values.ServeWithHandoff}, func(t *testing.T, c *sim.Cluster) {
				values.SetAll(t, c.Node(0), 1)
				defer keepCalling(t, c, 0, 2, 4)()
				time.Sleep(time.Second)
				repair := fault(c)
				time.Sleep(2 * time.Second)
				repair()
				if time.Sleep(10 * time.Second); provedExits(c) > 0 {
					t.Errorf("%d nodes have omitted a live process", provedExits(c))
				}
			})
		})
	}
}

func TestExhaustedDescriptorsProveNoExit(t *testing.T) {
	dials := [2]*failingDials{{err: syscall.EMFILE}, {err: syscall.EMFILE}}
	cfg := sim.Config{Table: testTable, Setup: values.ServeWithHandoff, Node: func(i int, cfg *node.Config) {
		if i < len(dials) {
			dials[i].Network = cfg.Network
			cfg.Network = dials[i]
		}
	}}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		values.SetAll(t, c.Node(0), 1)
		defer isolateBy(c, 2, noUDP)()
		for i := range dials {
			dials[i].addr.Store(c.Node(2).Addr().String())
			c.Link(i, 2).Close()
		}
		if time.Sleep(2 * time.Second); provedExits(c) > 0 {
			t.Error("a live process was omitted")
		}
	})
}

func TestReplayedReportProvesNoExit(t *testing.T) {
	type report struct {
		Node string `json:"node"`
		Boot uint64 `json:"boot"`
	}
	checkExit := rpc.NewMethod[report, bool]("mesh.CheckExit")
	testsim.Test(t, sim.Config{Nodes: 5, Table: testTable, Setup: values.ServeWithHandoff}, func(t *testing.T, c *sim.Cluster) {
		previous, _ := c.Node(0).Members().Find("n002")
		_ = c.Restart(2)
		c.MustConverge(t, time.Minute)
		current, _ := c.Node(0).Members().Find("n002")
		before := provedExits(c)
		for _, boot := range []uint64{previous.Boot, current.Boot} {
			if hasExited, err := checkExit.Call(t.Context(), c.Node(0), &report{"n002", boot}, rpc.Peer("n001")); err != nil || *hasExited {
				t.Errorf("got %v, %v", hasExited, err)
			}
		}
		if time.Sleep(2 * time.Second); provedExits(c) > before {
			t.Error("a live process was omitted")
		}
	})
}

func TestCopiesMergeAfterAFakedProof(t *testing.T) {
	testsim.Test(t, sim.Config{Nodes: 5, Table: testTable, Setup: values.ServeWithHandoff}, func(t *testing.T, c *sim.Cluster) {
		values.SetAll(t, c.Node(0), 5)
		repairUDP, restart := isolateBy(c, 2, noUDP), stopSidecar(c, 2)
		wantRecovery(t, c.Node(0)) // It writes a lower value, also to the empty copies.
		repairUDP()
		restart()
		time.Sleep(3 * time.Second)
		wantServers(t, c, 5)
		values.ForKeys(t, func(key string) error {
			want := 2
			if _, owner := c.Node(0).TableOf("values").Lookup(key); owner == "n002" {
				want = 5 // A merge keeps the larger value.
			}
			if got, err := values.Get.Call(t.Context(), c.Node(0), nil, rpc.Key(key)); err != nil || *got != want {
				return fmt.Errorf("%s: got %v, %v; want %d", key, got, err, want)
			}
			return nil
		})
		if c.Node(0).Stats()["refuted_exits"] != 1 || c.Node(2).Stats()["partitions_merged"] == 0 {
			t.Errorf("no refutation or no merge: %v", c.Node(2).Stats())
		}
	})
}

// With many partitions, a table without the crashed member also moves some between the others.
func TestKeysOfHealthyOwnersNeverWaitForAMemberWithoutTheProof(t *testing.T) {
	testsim.Test(t, sim.Config{Nodes: 12, Table: testTable, Setup: values.ServeWithHandoff}, func(t *testing.T, c *sim.Cluster) {
		table := c.Node(0).TableOf("values")
		values.SetAll(t, c.Node(0), 1)
		for _, i := range []int{5, 6, 7, 8, 9} { // Their dials time out, so they cannot repeat the proof.
			c.OneWay(i, 2).Cut()
		}
		c.Crash(2)
		time.Sleep(recoveryTarget)
		if provedExits(c) == 0 {
			t.Fatal("no member has the proof")
		}
		for i := range 2000 {
			key := fmt.Sprint(i)
			if _, owner := table.Lookup(key); owner == "n002" || !c.Node(0).ClusterTable().Has("n002") {
				continue
			}
			if _, err := values.Get.Call(t.Context(), c.Node(i%2*9), nil, rpc.Key(key), rpc.Timeout(200*time.Millisecond)); err != nil {
				t.Fatal(err)
			}
		}
		values.SetAll(t, c.Node(0), 2) // The others wait for gossip, within the default timeout.
	})
}

func TestRestartAtOnceLosesNoLaterWrite(t *testing.T) {
	for _, delay := range []time.Duration{0, 20 * time.Millisecond, 45 * time.Millisecond, 300 * time.Millisecond} {
		testsim.Test(t, sim.Config{Nodes: 5, Table: testTable, Setup: values.ServeWithHandoff}, func(t *testing.T, c *sim.Cluster) {
			values.SetAll(t, c.Node(0), 1)
			c.Crash(2)
			time.AfterFunc(delay, func() { _ = c.Boot(2) })
			wantRecovery(t, c.Node(0))
			time.Sleep(time.Second)
			c.MustConverge(t, time.Minute)
			if values.WantAll(t, c.Node(0), 2); c.Node(0).Stats()["refuted_exits"] > 0 {
				t.Errorf("after %v, the new process was taken for the old one", delay)
			}
		})
	}
}

func TestNeighborsThatCrashTogetherAreAllOmitted(t *testing.T) {
	testsim.Test(t, sim.Config{Nodes: 8, Table: testTable, Setup: values.ServeWithHandoff}, func(t *testing.T, c *sim.Cluster) {
		values.SetAll(t, c.Node(7), 1)
		c.Crash(2)
		c.Crash(3)
		wantRecovery(t, c.Node(7))
	})
}

func TestOperatorsCanTellAProvedExitFromATimeout(t *testing.T) {
	testsim.Test(t, sim.Config{Nodes: 5, Table: testTable, Setup: values.ServeWithHandoff}, func(t *testing.T, c *sim.Cluster) {
		time.Sleep(time.Second)
		c.Crash(2)
		time.Sleep(10 * time.Second)
		c.PowerOff(4)
		time.Sleep(10 * time.Second)
		n := c.Node(0)
		members, _ := admin.Members.Call(t.Context(), n, nil, rpc.Peer(n.Name()))
		activity, _ := adminrpc.Activity.Call(t.Context(), n, nil, rpc.Peer(n.Name()))
		got := fmt.Sprint(members.Members[2].Exited, members.Members[4].Exited, n.Stats()["proved_exits"], n.Stats()["member_timeouts"])
		for _, e := range activity.Events {
			if e.Kind == adminrpc.EventCrashed {
				got += fmt.Sprint("; ", e.Member, " ", e.Proved)
			}
		}
		if want := "true false 1 1; n002 true; n004 false"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestProvedCrashEndsOnlyTheEpochsThatItsNodeCouldServe(t *testing.T) {
	testsim.Test(t, sim.Config{Nodes: 20, Setup: values.ServeWithHandoff, Node: noEpochLifetime}, func(t *testing.T, c *sim.Cluster) {
		time.Sleep(time.Minute)
		before := values.Epochs(t, c.Node(0))
		c.Crash(7)
		c.MustConverge(t, time.Minute)
		if misses := values.Misses(t, c.Node(0), before); misses > 200 || misses < 100 {
			t.Errorf("%d of 1,000 keys miss", misses)
		}
	})
}
