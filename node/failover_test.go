package node

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/rpc"
)

// startFailoverCluster returns four nodes by name. Their handlers report in Data whether they serve
// in a takeover.
func startFailoverCluster(t *testing.T) (*harness, map[string]*Node, *faultNetwork) {
	t.Helper()
	l := newHarness(t)
	w := newFaultNetwork()
	l.edit = func(cfg *Config) {
		if cfg.Name == "a" {
			w.attach(cfg)
		}
	}
	l.do["tell"] = func(ctx context.Context, n *Node, _ *job) (*report, error) {
		info, _ := rpc.InfoFrom(ctx)
		return &report{Node: n.Name(), Keyed: info.Keyed, Data: fmt.Append(nil, info.Failover)}, nil
	}
	nodes := make(map[string]*Node)
	for _, n := range l.cluster("a", "b", "c", "d") {
		nodes[n.Name()] = n
	}
	return l, nodes, w
}

// lose makes a node unreachable, except for connections that it opens itself.
func (w *faultNetwork) lose(n *Node) {
	at := n.Addr().String()
	w.failing(func(addr string) error {
		if addr == at {
			return errors.New("no route")
		}
		return nil
	})
	w.cut()
}

// keysOwned returns keys whose first owners are these, in this order.
func keysOwned(n *Node, count int, owners ...string) (keys []string) {
	for i := 0; len(keys) < count; i++ {
		key := fmt.Sprintf("key-%d", i)
		got := n.ClusterTable().Owners(n.ClusterTable().Partition(key), len(owners), nil)
		if fmt.Sprint(got) == fmt.Sprint(owners) {
			keys = append(keys, key)
		}
	}
	return keys
}

// A crashed owner's keys are served by the next owner, before gossip knows.
func TestFailover(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l, nodes, _ := startFailoverCluster(t)
		a := nodes["a"]
		keys := keysOwned(a, 20, "b", "c")
		for _, key := range keys { // so that there is a connection that breaks
			if _, err := safe.Call(t.Context(), a, &job{Key: "before " + key}, rpc.Key(key)); err != nil {
				t.Fatal(err)
			}
		}
		nodes["b"].Close()
		// The connection may break under the first call, which only an idempotent
		// method survives.
		if _, err := safe.Call(t.Context(), a, &job{Key: "first"}, rpc.Key(keys[0])); err != nil {
			t.Fatal(err)
		}
		for _, key := range keys {
			got, err := work.Call(t.Context(), a, &job{Key: key, Do: "tell"}, rpc.Key(key))
			if err != nil {
				t.Fatalf("%s: %v", key, err)
			}
			if a.ClusterTable().Has("b") && (got.Node != "c" || string(got.Data) != "true") {
				t.Errorf("%s was answered by %s, as a takeover: %s", key, got.Node, got.Data)
			}
			if ran := l.executed(key); len(ran) != 1 {
				t.Errorf("%s was executed on %v", key, ran)
			}
		}
		if got := a.Stats()["failovers"]; got == 0 {
			t.Error("no failover was counted: gossip was faster, or nothing stood in")
		}
		if got := nodes["c"].Stats()["failovers_served"]; got == 0 {
			t.Error("c counted none that it served")
		}
		agree(t, a, nodes["c"], nodes["d"])
	})
}

// A caller that cannot reach a live owner gets help from the next owner, which does not serve the
// call itself.
func TestFailoverRelays(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l, nodes, w := startFailoverCluster(t)
		a := nodes["a"]
		w.lose(nodes["b"])
		for _, owners := range [][]string{{"b", "c"}, {"b", "a"}} { // the caller itself may be the next
			for _, key := range keysOwned(a, 10, owners...) {
				var by string
				got, err := work.Call(t.Context(), a, &job{Key: key, Do: "tell"}, rpc.Key(key), rpc.AnsweredBy(&by))
				if err != nil {
					t.Fatalf("%s: %v", key, err)
				}
				if got.Node != "b" || by != "b" || string(got.Data) != "false" {
					t.Errorf("%s of %v was answered by %s (%s), as a takeover: %s", key, owners, got.Node, by, got.Data)
				}
				if ran := l.executed(key); len(ran) != 1 {
					t.Errorf("%s was executed on %v", key, ran)
				}
			}
		}
		if got := a.Stats(); got["relayed_calls"] < 20 || got["failovers"] != 0 {
			t.Errorf("%d calls were relayed, %d failed over", got["relayed_calls"], got["failovers"])
		}
		w.failing(nil)
		key := keysOwned(a, 1, "b", "c")[0]
		testkit.EventuallyNoError(t, waitTimeout, "calls go straight again", func() error {
			before := a.Stats()["relayed_calls"]
			if _, err := safe.Call(t.Context(), a, &job{}, rpc.Key(key)); err != nil {
				t.Fatal(err)
			}
			if a.Stats()["relayed_calls"] != before {
				return errors.New("it was relayed")
			}
			return nil
		})
	})
}

// A node that is itself the next owner does not take over on its own word.
func TestFailoverToTheCallerIsConfirmed(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l, nodes, _ := startFailoverCluster(t)
		a := nodes["a"]
		keys := keysOwned(a, 10, "b", "a", "c")
		nodes["b"].Close()
		hangUp(a)
		for _, key := range keys {
			got, err := work.Call(t.Context(), a, &job{Key: key, Do: "tell"}, rpc.Key(key))
			if err != nil {
				t.Fatalf("%s: %v", key, err)
			}
			if a.ClusterTable().Has("b") && (got.Node != "a" || string(got.Data) != "true") {
				t.Errorf("%s was answered by %s, as a takeover: %s", key, got.Node, got.Data)
			}
			if ran := l.executed(key); len(ran) != 1 {
				t.Errorf("%s was executed on %v", key, ran)
			}
		}
		if got := a.Stats()["redirects"]; got == 0 {
			t.Error("nobody else was asked")
		}
		var recorded uint64
		for _, e := range coreOf(a).router.Journal.Events(0) {
			if e.Kind == adminrpc.EventTakeover {
				recorded += uint64(e.Count)
			}
		}
		if served := a.Stats()["failovers_served"]; served < 2 || recorded != uint64(served) {
			t.Errorf("the events record %d of %d takeovers", recorded, served)
		}
	})
}

// Two owners in a row may be gone.
func TestFailoverSkipsTwoFailedOwners(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l, nodes, _ := startFailoverCluster(t)
		a := nodes["a"]
		keys := keysOwned(a, 5, "b", "c", "d")
		nodes["b"].Close()
		nodes["c"].Close()
		hangUp(a)
		for _, key := range keys {
			got, err := work.Call(t.Context(), a, &job{Key: key, Do: "tell"}, rpc.Key(key))
			if err != nil {
				t.Fatalf("%s: %v", key, err)
			}
			if a.ClusterTable().Has("b") && a.ClusterTable().Has("c") && (got.Node != "d" || string(got.Data) != "true") {
				t.Errorf("%s was answered by %s, as a takeover: %s", key, got.Node, got.Data)
			}
			if ran := l.executed(key); len(ran) != 1 {
				t.Errorf("%s was executed on %v", key, ran)
			}
		}
	})
}

func TestOwnerOnly(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l, nodes, w := startFailoverCluster(t)
		a := nodes["a"]
		w.lose(nodes["b"])
		key := keysOwned(a, 1, "b", "c")[0]
		if got, err := work.Call(t.Context(), a, &job{}, rpc.Key(key), rpc.OwnerOnly()); err != nil || got.Node != "b" {
			t.Errorf("across a cut link: %v, %v", got, err)
		}
		nodes["b"].Close()
		time.Sleep(10 * time.Millisecond) // for the relayed connection to close
		_, err := work.Call(t.Context(), a, &job{Key: key}, rpc.Key(key), rpc.OwnerOnly(), rpc.Timeout(300*time.Millisecond))
		wantCode(t, err, rpc.DeadlineExceeded)
		if ran := l.executed(key); len(ran) != 0 {
			t.Errorf("executed on %v", ran)
		}
		if got, err := work.Call(t.Context(), a, &job{Key: key}, rpc.Key(key)); err != nil || got.Node != "c" {
			t.Errorf("without the option: %v, %v", got, err)
		}
	})
}
