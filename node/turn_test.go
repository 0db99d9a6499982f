package node

import (
	"context"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/entities/turn"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

// One caller at a time has the turn at a node, from any node. A caller that is gone gives it back.
func TestTurnIsExclusive(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b", "c")
		a, b, c := nodes[0], nodes[1], nodes[2]
		key := keysOf(a, "b", 1)[0]
		take := func(n *Node, atMost time.Duration) (func(), error) {
			ctx, cancel := context.WithTimeout(t.Context(), atMost)
			defer cancel()
			return turn.Take(ctx, n, key)
		}
		done, err := take(a, waitTimeout)
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range nodes {
			_, err := take(n, 50*time.Millisecond)
			wantCode(t, err, rpc.DeadlineExceeded)
		}
		if other, err := turn.Take(t.Context(), a, keysOf(a, "c", 1)[0]); err != nil {
			t.Errorf("at another node: %v", err)
		} else {
			other()
		}
		done()
		for _, n := range []*Node{b, a, c} {
			if done, err = take(n, waitTimeout); err != nil {
				t.Fatal(err)
			}
			if n != c {
				done()
			}
		}
		c.Close()
		if done, err = take(a, waitTimeout); err != nil {
			t.Fatal(err)
		}
		done()
		client := dial(t, b, client.Config{})
		stream := rpc.NewStream[struct{}, struct{}]("mesh.Turn")
		refused := func(s *rpc.ClientStream[struct{}, struct{}], err error) {
			t.Helper()
			if err == nil {
				defer s.Close()
				_, err = s.Recv()
			}
			wantCode(t, err, rpc.PermissionDenied)
		}
		refused(stream.Open(t.Context(), client))
		refused(stream.Open(t.Context(), b, rpc.Peer(b.Name()), rpc.OnBehalf(rpc.Identity{})))
	})
}
