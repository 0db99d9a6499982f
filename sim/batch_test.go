package sim_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

type entry struct {
	Key   string
	Seq   int
	Bytes []byte
	Reply int // bytes
}

func keyOfEntry(e *entry) string { return e.Key }

var (
	appendAll  = rpc.NewBatchMethod[entry, []byte]("log.AppendAll", keyOfEntry, rpc.Idempotent())
	appendOnce = rpc.NewBatchMethod[entry, []byte]("log.AppendOnce", keyOfEntry)
)

// journal records the runs of the items of a cluster.
type journal struct {
	hasHandoff bool
	before     func(ctx context.Context, n *node.Node, items []rpc.Item[entry]) // may be nil
	importing  func(partition uint32)                                           // may be nil
	requests   atomic.Int64

	mu   sync.Mutex
	seqs map[string][]int
}

func (j *journal) serve(_ int, n *node.Node) {
	handler := func(ctx context.Context, items []rpc.Item[entry]) []rpc.Result[[]byte] {
		if j.requests.Add(1); j.before != nil {
			j.before(ctx, n, items)
		}
		j.mu.Lock()
		defer j.mu.Unlock()
		results := make([]rpc.Result[[]byte], len(items))
		for i, item := range items {
			j.seqs[item.Key] = append(j.seqs[item.Key], item.Req.Seq)
			results[i].Reply = new(make([]byte, item.Req.Reply))
			switch item.Key {
			case "fail":
				results[i].Err = rpc.Errorf(rpc.NotFound, "no such log").After(time.Second)
			case "miscount":
				return results[1:]
			}
		}
		return results
	}
	appendAll.Handle(n, handler)
	appendOnce.Handle(n, handler)
	if j.hasHandoff {
		_ = n.OnHandoff("log", node.Handoff{
			Export: func(uint32, io.Writer) error { return nil },
			Import: func(a *node.Arrival) error {
				if j.importing != nil {
					j.importing(a.Partition)
				}
				return nil
			},
		})
	}
}

func (j *journal) test(t *testing.T, nodes int, body func(*testing.T, *sim.Cluster)) {
	t.Helper()
	j.seqs = map[string][]int{}
	testsim.Test(t, sim.Config{Nodes: nodes, Table: testTable, Setup: j.serve}, body)
}

func entries(count, keys int) []entry {
	all := make([]entry, count)
	for i := range all {
		all[i] = entry{Key: fmt.Sprint("key-", i%keys), Seq: i}
	}
	return all
}

func wantSuccess(t *testing.T, results []rpc.Result[[]byte]) {
	t.Helper()
	for i, r := range results {
		if r.Err != nil || r.Reply == nil || r.Peer == "" {
			t.Fatalf("item %d: %+v", i, r)
		}
	}
}

func TestBatchSendsOneRequestToEachOwner(t *testing.T) {
	j := new(journal)
	j.test(t, 5, func(t *testing.T, c *sim.Cluster) {
		direct, err := c.Client(t.Context(), 0)
		if err != nil {
			t.Fatal(err)
		}
		sent := entries(1000, 500)
		for _, from := range []rpc.Caller{c.Node(0), direct} {
			results := appendOnce.Call(t.Context(), from, sent)
			wantSuccess(t, results)
			for i, r := range results {
				if _, owner := c.Node(0).TableOf("log").Lookup(sent[i].Key); r.Peer != owner {
					t.Fatalf("%s ran on %s, not on %s", sent[i].Key, r.Peer, owner)
				}
			}
			if requests := j.requests.Swap(0); requests != 5 {
				t.Errorf("%d requests from a %T", requests, from)
			}
		}
		if results := appendOnce.Call(t.Context(), c.Node(0), nil); results != nil || j.requests.Load() > 0 {
			t.Errorf("an empty batch: %v", results)
		}
	})
}

func TestBatchThroughAContactNode(t *testing.T) {
	j := &journal{seqs: map[string][]int{}}
	var cfg client.Config
	keepNetwork := func(_ int, own *node.Config) { cfg = client.Config{Network: own.Network, ContactOnly: true} }
	testsim.Test(t, sim.Config{Table: testTable, Setup: j.serve, Node: keepNetwork}, func(t *testing.T, c *sim.Cluster) {
		from, err := client.Dial(t.Context(), c.Node(0).Addr().String(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer from.Close()
		if wantSuccess(t, appendOnce.Call(t.Context(), from, entries(3000, 1500))); j.requests.Load() != 1500 {
			t.Errorf("%d requests", j.requests.Load())
		}
	})
}

func TestLargeBatchKeepsTheOrderOfEachKey(t *testing.T) {
	for _, keys := range []int{3, 5000} {
		j := &journal{before: func(_ context.Context, _ *node.Node, items []rpc.Item[entry]) {
			time.Sleep(time.Duration(100_000-items[0].Req.Seq) * 10 * time.Nanosecond) // A later request would overtake this one.
		}}
		j.test(t, 3, func(t *testing.T, c *sim.Cluster) {
			wantSuccess(t, appendOnce.Call(t.Context(), c.Node(0), entries(100_000, keys)))
			for key, seqs := range j.seqs {
				if !slices.IsSorted(seqs) || len(seqs) < 100_000/keys || len(seqs) > 100_000/keys+1 {
					t.Fatalf("%s has %d items, in order: %v", key, len(seqs), slices.IsSorted(seqs))
				}
			}
			if j.requests.Load() > 110 {
				t.Errorf("%d requests", j.requests.Load())
			}
		})
	}
}

func TestBadItemFailsNoOther(t *testing.T) {
	const maxBody = 4 << 20
	for name, test := range map[string]struct {
		item       entry
		want       rpc.Code
		isExecuted bool
	}{
		"a long key":              {item: entry{Key: strings.Repeat("k", 9000)}, want: rpc.InvalidArgument},
		"a large request":         {item: entry{Key: "key-1", Bytes: make([]byte, maxBody)}, want: rpc.ResourceExhausted},
		"a large reply":           {item: entry{Key: "key-1", Reply: maxBody + 1}, want: rpc.ResourceExhausted, isExecuted: true},
		"a reply that fits alone": {item: entry{Key: "key-1", Reply: maxBody - 20}, want: rpc.ResourceExhausted, isExecuted: true},
		"the handler's error":     {item: entry{Key: "fail"}, want: rpc.NotFound, isExecuted: true},
	} {
		t.Run(name, func(t *testing.T) {
			new(journal).test(t, 3, func(t *testing.T, c *sim.Cluster) {
				for from := range 3 {
					results := appendOnce.Call(t.Context(), c.Node(from), slices.Insert(entries(100, 50), 30, test.item))
					if err := results[30].Err; rpc.CodeOf(err) != test.want || rpc.NotExecuted(err) == test.isExecuted {
						t.Errorf("got %v, not executed: %v", err, rpc.NotExecuted(err))
					}
					wantSuccess(t, slices.Delete(results, 30, 31))
				}
			})
		})
	}
}

func TestMiscountedResultsFailOnlyTheirRequest(t *testing.T) {
	new(journal).test(t, 3, func(t *testing.T, c *sim.Cluster) {
		sent := append(entries(50, 50), entry{Key: "miscount"})
		_, culprit := c.Node(0).TableOf("log").Lookup("miscount")
		for i, r := range appendAll.Call(t.Context(), c.Node(0), sent) {
			_, owner := c.Node(0).TableOf("log").Lookup(sent[i].Key)
			if (owner == culprit) != (errors.Is(r.Err, rpc.Internal) && strings.Contains(r.Err.Error(), "results for")) {
				t.Errorf("%s of %s: %v", sent[i].Key, owner, r.Err)
			}
		}
	})
}

func TestServerDerivesTheKeysOfABatch(t *testing.T) {
	new(journal).test(t, 3, func(t *testing.T, c *sim.Cluster) {
		byFirstKey := rpc.NewBatchMethod[entry, []byte](appendOnce.Name(), func(*entry) string { return "key-0" })
		sent := entries(50, 50)
		for i, r := range byFirstKey.Call(t.Context(), c.Node(0), sent) {
			_, owner := c.Node(0).TableOf("log").Lookup(sent[i].Key)
			if r.Err == nil && r.Peer != owner || r.Err != nil && !strings.Contains(r.Err.Error(), "the key function must") {
				t.Errorf("%s of %s: %+v", sent[i].Key, owner, r)
			}
		}
	})
}

func TestAccessPolicyAppliesToEachItem(t *testing.T) {
	new(journal).test(t, 3, func(t *testing.T, c *sim.Cluster) {
		for i := range 3 {
			if err := c.Node(i).SetPolicy(node.Rule{Callers: []string{"app"}, Methods: []string{"log.*"}, Keys: []string{"key-1*"}}); err != nil {
				t.Fatal(err)
			}
		}
		sent := entries(30, 30)
		for i, r := range appendOnce.Call(t.Context(), c.Node(0), sent, rpc.OnBehalf(rpc.Identity{Name: "app", Role: rpc.RoleCall})) {
			isDenied := errors.Is(r.Err, rpc.PermissionDenied) && rpc.NotExecuted(r.Err)
			if isDenied == strings.HasPrefix(sent[i].Key, "key-1") || !isDenied && r.Err != nil {
				t.Errorf("%s: %v", sent[i].Key, r.Err)
			}
		}
		if err := appendOnce.Call(t.Context(), c.Node(0), sent, rpc.OnBehalf(rpc.Identity{Name: "app", Role: rpc.RoleRead}))[1].Err; !errors.Is(err, rpc.PermissionDenied) {
			t.Errorf("with the role read: %v", err)
		}
	})
}

func TestBatchAndPlainMethodsRejectEachOther(t *testing.T) {
	new(journal).test(t, 3, func(t *testing.T, c *sim.Cluster) {
		_, err := rpc.NewMethod[entry, []byte](appendOnce.Name()).Call(t.Context(), c.Node(0), &entry{Key: "a"}, rpc.Key("a"))
		if !errors.Is(err, rpc.InvalidArgument) || !rpc.NotExecuted(err) || !strings.Contains(err.Error(), "it is a batch method") {
			t.Errorf("a plain call: %v", err)
		}
		if err := rpc.NewBatchMethod[entry, []byte]("mesh.Echo", keyOfEntry).Call(t.Context(), c.Node(0), entries(1, 1))[0].Err; !errors.Is(err, rpc.InvalidArgument) {
			t.Errorf("a batch for a plain method: %v", err)
		}
		if err := appendOnce.Call(t.Context(), c.Node(0), entries(1, 1), rpc.Quorum(2))[0].Err; !errors.Is(err, rpc.InvalidArgument) {
			t.Errorf("a quorum: %v", err)
		}
	})
}

func TestGatherCanLeaveOutItsCaller(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		testsim.Test(t, sim.Config{Nodes: nodes, Table: testTable, Setup: values.Serve}, func(t *testing.T, c *sim.Cluster) {
			for _, opts := range [][]rpc.CallOption{{rpc.ExceptSelf()}, {rpc.ExceptSelf(), rpc.Owners("alice", 3)}} {
				results, err := values.Get.Gather(t.Context(), c.Node(0), nil, opts...)
				if err != nil || len(results) != nodes-1 || slices.ContainsFunc(results, func(r rpc.Result[int]) bool { return r.Peer == "n000" }) {
					t.Errorf("got %v, %v", results, err)
				}
			}
		})
	}
}
