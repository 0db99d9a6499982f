package live_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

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

// A restarted member answers under its name before its app has registered the kind, and before others have its new table.
func TestEvaluateSkipsAnOwnerThatHasRestartedWithoutItsKind(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := testcluster.New(t, node.New, func(h testcluster.Host) node.Config {
			return node.Config{Name: h.Name, Cluster: h.Cluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network, Logger: h.Logger}
		})
		c.Setup = func(n *node.Node) {
			live.MethodsOf("team").Evaluate.Handle(n, func(context.Context, *live.Evaluation) (*live.Outcome, error) {
				return &live.Outcome{}, nil
			})
		}
		a := c.Start("a")
		c.Agree(a, c.Start("b"))
		stale := staleNode{a, a.TableOf("team")}
		if len(stale.table.Owned("b")) == 0 {
			t.Fatal("b owns no keys")
		}
		c.Crash("b")
		c.Setup = func(*node.Node) {}
		c.Agree(a, c.Start("b"))

		for key := range 30 {
			e := &live.Evaluation{Target: live.Target{Method: "team.Has", Key: fmt.Sprint(key)}}
			if _, err := live.Evaluate(t.Context(), stale, e); err != nil {
				t.Fatalf("key %d: %v", key, err)
			}
		}
		e := &live.Evaluation{Target: live.Target{Method: "typo.Has", Key: "k"}}
		if _, err := live.Evaluate(t.Context(), stale, e); !errors.Is(err, rpc.Unimplemented) {
			t.Errorf("a kind that no owner serves: %v", err)
		}
	})
}
