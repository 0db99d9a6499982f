package delivery

import (
	"context"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

// One caller at a time has the turn, from any node. A caller that is gone gives it back.
func TestTurnIsExclusive(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testcluster.New(t, node.New, func(h testcluster.Host) node.Config {
			return node.Config{Name: h.Name, Cluster: h.Cluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network, Logger: h.Logger}
		})
		l.Setup = func(n *node.Node) {
			if n.Name() == "b" { // the turn must not be at a node without a store
				new(service).register(n)
				serveTurns(n)
			}
		}
		a, b, c := l.Start("a"), l.Start("b"), l.Start("c")
		l.Agree()
		wantCode := func(err error, code rpc.Code) {
			t.Helper()
			if rpc.CodeOf(err) != code {
				t.Errorf("got %v, want %v", err, code)
			}
		}
		take := func(n *node.Node, atMost time.Duration) (func(), error) {
			ctx, cancel := context.WithTimeout(t.Context(), atMost)
			defer cancel()
			return takeTurn(ctx, n)
		}
		done, err := take(a, time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range l.Nodes() {
			_, err := take(n, 50*time.Millisecond)
			wantCode(err, rpc.DeadlineExceeded)
		}
		done()
		for _, n := range []*node.Node{b, a, c} {
			if done, err = take(n, time.Minute); err != nil {
				t.Fatal(err)
			}
			if n != c {
				done()
			}
		}
		c.Close()
		if done, err = take(a, time.Minute); err != nil {
			t.Fatal(err)
		}
		done()
		client, err := client.Dial(t.Context(), b.Addr().String(), client.Config{Network: l.Config("outsider").Network})
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		stream := rpc.NewStream[struct{}, struct{}]("mesh.Turn") // the name is part of node.Protocol
		refused := func(s *rpc.ClientStream[struct{}, struct{}], err error) {
			t.Helper()
			if err == nil {
				defer s.Close()
				_, err = s.Recv()
			}
			wantCode(err, rpc.PermissionDenied)
		}
		refused(stream.Open(t.Context(), client))
		refused(stream.Open(t.Context(), b, rpc.Peer(b.Name()), rpc.OnBehalf(rpc.Identity{})))
	})
}
