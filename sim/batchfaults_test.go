package sim_test

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

func TestBatchFromAStaleTableRunsOnlyOnOwners(t *testing.T) {
	j := &journal{before: func(_ context.Context, n *node.Node, items []rpc.Item[entry]) {
		for _, item := range items {
			if _, owner := n.TableOf("log").Lookup(item.Key); owner != n.Name() {
				t.Errorf("%s ran on %s, not on %s", item.Key, n.Name(), owner)
			}
		}
	}}
	j.test(t, 3, func(t *testing.T, c *sim.Cluster) {
		sent := entries(400, 200)
		wantSuccess(t, appendOnce.Call(t.Context(), c.Node(0), sent))
		c.Change([]int{0}, nil, func(l *sim.Link) { l.Latency = sim.Constant(700 * time.Millisecond) })
		time.AfterFunc(time.Millisecond, func() {
			_, _ = admin.SetWeight.Call(t.Context(), c.Node(1), new(0.5), rpc.Peer("n001"))
		})
		wantSuccess(t, appendOnce.Call(t.Context(), c.Node(0), sent))
		if c.Node(0).Stats()["batch_items_regrouped"] == 0 {
			t.Error("no item was redirected")
		}
		for key, seqs := range j.seqs {
			if len(seqs) != 4 || !slices.IsSorted(seqs[2:]) {
				t.Errorf("%s ran as %v", key, seqs)
			}
		}
	})
}

func TestCrashFailsOnlyItemsThatMayHaveRunAndAreNotIdempotent(t *testing.T) {
	for _, hasHandoff := range []bool{false, true} {
		for _, method := range []rpc.BatchMethod[entry, []byte]{appendAll, appendOnce} {
			var retried atomic.Int64
			j := &journal{hasHandoff: hasHandoff, before: func(ctx context.Context, _ *node.Node, items []rpc.Item[entry]) {
				if info, _ := rpc.InfoFrom(ctx); info.Attempt == 1 {
					retried.Add(int64(len(items)))
				}
				time.Sleep(10 * time.Millisecond)
			}}
			j.test(t, 5, func(t *testing.T, c *sim.Cluster) {
				table, sent := c.Node(0).TableOf("log"), entries(500, 500)
				wantSuccess(t, method.Call(t.Context(), c.Node(0), sent))
				time.AfterFunc(5*time.Millisecond, func() { c.Crash(2) })
				began := time.Now()
				var lost int64
				for i, r := range method.Call(t.Context(), c.Node(0), sent) {
					_, owner := table.Lookup(sent[i].Key)
					if owner == "n002" {
						lost++
					}
					if mustFail := owner == "n002" && method == appendOnce; mustFail != (r.Err != nil) || rpc.NotExecuted(r.Err) {
						t.Fatalf("%s of %s: %v", sent[i].Key, owner, r.Err)
					}
				}
				if method == appendAll && retried.Load() != lost || method == appendOnce && retried.Load() > 0 {
					t.Errorf("%d of %d items know that they are retries", retried.Load(), lost)
				}
				if wantSuccess(t, method.Call(t.Context(), c.Node(0), sent)); time.Since(began) > recoveryTarget {
					t.Errorf("two batches took %v", time.Since(began))
				}
			})
		}
	}
}

func TestItemWaitsForNoOtherPartition(t *testing.T) {
	var stuck atomic.Int64
	stuck.Store(-1)
	j := &journal{hasHandoff: true, importing: func(partition uint32) {
		if int64(partition) == stuck.Load() {
			time.Sleep(8 * time.Second)
		}
	}}
	j.test(t, 3, func(t *testing.T, c *sim.Cluster) {
		sent := append([]entry{{Key: ownedBy(c, 1, 2)[0]}}, entries(200, 200)...)
		table := c.Node(0).TableOf("log")
		wantSuccess(t, appendOnce.Call(t.Context(), c.Node(0), sent)) // Each partition has reached its owner.
		stuck.Store(int64(table.Partition(sent[0].Key)))
		c.Crash(2)
		time.Sleep(5 * time.Second)
		for i, r := range appendOnce.Call(t.Context(), c.Node(0), sent, rpc.Timeout(100*time.Millisecond)) {
			if isStuck := int64(table.Partition(sent[i].Key)) == stuck.Load(); isStuck != (r.Err != nil) {
				t.Errorf("%s: %v", sent[i].Key, r.Err)
			}
		}
		time.Sleep(10 * time.Second)
	})
}

func TestBatchHandlerCanCallItsOwnKeysWhileTheyMove(t *testing.T) {
	j := &journal{hasHandoff: true}
	j.before = func(ctx context.Context, n *node.Node, items []rpc.Item[entry]) {
		if last := items[len(items)-1]; last.Req.Seq >= 0 {
			time.Sleep(time.Second)
			if r := appendOnce.Call(ctx, n, []entry{{Key: last.Key, Seq: -1}}, rpc.Timeout(time.Second))[0]; r.Err != nil || r.Peer != n.Name() {
				t.Errorf("the nested call: %+v", r)
			}
		}
	}
	j.test(t, 3, func(t *testing.T, c *sim.Cluster) {
		var stop sync.WaitGroup
		defer stop.Wait()
		stop.Go(func() {
			time.Sleep(100 * time.Millisecond)
			_, _ = admin.Drain.Call(t.Context(), c.Node(2), nil, rpc.Peer("n002"))
		})
		wantSuccess(t, appendOnce.Call(t.Context(), c.Node(0), entries(100, 100)))
	})
}

func TestBatchesStayBatchesWhileAnOwnerIsDown(t *testing.T) {
	for _, hasHandoff := range []bool{false, true} {
		for name, fault := range map[string]func(*sim.Cluster, int){"crash": (*sim.Cluster).Crash, "power loss": (*sim.Cluster).PowerOff} {
			j := &journal{hasHandoff: hasHandoff}
			j.test(t, 5, func(t *testing.T, c *sim.Cluster) {
				outsider, err := c.Client(t.Context(), 0)
				if err != nil {
					t.Fatal(err)
				}
				wantSuccess(t, appendAll.Call(t.Context(), outsider, entries(1000, 1000)))
				fault(c, 2)
				const batches = 20
				var callers sync.WaitGroup
				for i := range batches {
					from := []rpc.Caller{c.Node(0), outsider}[i%2]
					callers.Go(func() {
						wantSuccess(t, appendAll.Call(t.Context(), from, entries(1000, 1000), rpc.Timeout(time.Minute)))
					})
					time.Sleep(200 * time.Millisecond)
				}
				callers.Wait()
				if t.Log(name, hasHandoff, j.requests.Load()); j.requests.Load() > 20*batches {
					t.Errorf("%s: %d requests", name, j.requests.Load())
				}
			})
		}
	}
}

func TestFallbackOwnerTakesOverOnlyTheItemsOfTheOwnerThatIsDown(t *testing.T) {
	j := &journal{before: func(ctx context.Context, n *node.Node, items []rpc.Item[entry]) {
		table := n.TableOf("log")
		for _, item := range items {
			owners := slices.DeleteFunc(table.Owners(item.Partition, 2, nil), func(name string) bool { return name == "n002" })
			if info, _ := rpc.InfoFrom(ctx); owners[0] != n.Name() || info.Keyed {
				t.Errorf("%s ran on %s, not on %s", item.Key, n.Name(), owners[0])
			}
		}
	}}
	j.test(t, 5, func(t *testing.T, c *sim.Cluster) {
		deadKey := ownedBy(c, 1, 2)[0]
		c.Crash(2)
		time.Sleep(5 * time.Millisecond) // until the others see their connections close
		byDeadKey := rpc.NewBatchMethod[entry, []byte](appendAll.Name(), func(*entry) string { return deadKey })
		if first := byDeadKey.Call(t.Context(), c.Node(0), append([]entry{{Key: deadKey}}, entries(200, 200)...))[0]; first.Err != nil {
			t.Error(first.Err)
		}
	})
}
