package live_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/meshnode/meshnode/gateway/entityclient/live"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// staleNode still has an earlier table.
type staleNode struct {
	*node.Node
	table *router.Table
}

func (n staleNode) TableOf(string) *router.Table { return n.table }

type cluster = testcluster.Cluster[node.Config, *node.Node]

// runCluster starts the node "front" with the plain service "kv". The nodes that the test starts serve the kind "team".
func runCluster(t *testing.T, test func(t *testing.T, c *cluster, front *node.Node)) {
	testcluster.Run(t, func(t *testing.T) {
		c := testcluster.New(t, node.New, func(h testcluster.Host) node.Config {
			return node.Config{Name: h.Name, Cluster: h.Cluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network, Logger: h.Logger}
		})
		c.Setup = func(n *node.Node) {
			rpc.NewMethod[struct{}, struct{}]("kv.Get").Handle(n, func(context.Context, *struct{}) (*struct{}, error) { return nil, nil })
		}
		front := c.Start("front")
		c.Setup = func(n *node.Node) {
			team := live.MethodsOf("team")
			team.Evaluate.Handle(n, func(context.Context, *live.Evaluation) (*live.Outcome, error) { return &live.Outcome{}, nil })
			team.Check.Handle(n, func(context.Context, *[]live.Read) (*[]bool, error) { return nil, nil })
		}
		test(t, c, front)
	})
}

// restartWithoutKind restarts a node whose app then has yet to register the kind.
func restartWithoutKind(c *cluster, name string) {
	c.Crash(name)
	c.Setup = nil
	c.Start(name)
	c.Agree()
}

// wantCode requires that queries for many keys end with a code, without waiting.
func wantCode(t *testing.T, n live.Node, method string, want rpc.Code) {
	t.Helper()
	began := time.Now()
	for key := range 30 {
		e := &live.Evaluation{Target: live.Target{Method: method, Key: fmt.Sprint(key)}}
		if _, err := live.Evaluate(t.Context(), n, e); rpc.CodeOf(err) != want {
			t.Fatalf("%s of key %d: got %v; want %v", method, key, err, want)
		}
	}
	if took := time.Since(began); took > time.Second {
		t.Errorf("%s: the evaluations took %v", method, took)
	}
}

// A restarted member answers under its name before its app has registered the kind, and before others have its new table.
func TestEvaluateSkipsAnOwnerThatHasRestartedWithoutItsKind(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster, front *node.Node) {
		c.Agree(front, c.Start("a"), c.Start("b"))
		stale := staleNode{front, front.TableOf("team")}
		if len(stale.table.Owned("b")) == 0 {
			t.Fatal("b owns no keys")
		}
		restartWithoutKind(c, "b")
		wantCode(t, stale, "team.Has", rpc.OK)
	})
}

func TestEvaluateIsUnavailableWhileAKindHasNoHost(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster, front *node.Node) {
		c.Agree(front, c.Start("a"))
		stale, serveKind := staleNode{front, front.TableOf("team")}, c.Setup
		restartWithoutKind(c, "a")
		wantCode(t, stale, "team.Has", rpc.Unavailable)
		wantCode(t, front, "team.Has", rpc.Unavailable)

		c.Setup = serveKind
		c.Start("b")
		c.Agree()
		wantCode(t, stale, "team.Has", rpc.Unavailable) // Its table lacks b.
		wantCode(t, front, "team.Has", rpc.OK)
	})
}

func TestEvaluateIsUnimplementedForWhatIsNoKind(t *testing.T) {
	runCluster(t, func(t *testing.T, c *cluster, front *node.Node) {
		c.Agree(front, c.Start("a"))
		wantCode(t, front, "typo.Has", rpc.Unimplemented)
		wantCode(t, front, "kv.Get", rpc.Unimplemented)
	})
}

func TestEvaluateReportsItsCancellationWhileAKindHasNoHost(t *testing.T) {
	runCluster(t, func(t *testing.T, _ *cluster, front *node.Node) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := live.Evaluate(ctx, front, &live.Evaluation{Target: live.Target{Method: "team.Has"}}); rpc.CodeOf(err) != rpc.Canceled {
			t.Errorf("got %v; want Canceled", err)
		}
	})
}
