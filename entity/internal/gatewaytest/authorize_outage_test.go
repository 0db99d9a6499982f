package gatewaytest

import (
	"testing"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/node"
)

func TestAuthorizeIsUnavailableWhileTheKindItQueriesHasNoHost(t *testing.T) {
	board, team := entity.New[struct{}]("board"), entity.New[struct{}]("team")
	admits := entity.NewQuery[struct{}, bool](team, "Admits")
	yes := func(*entity.Context, *struct{}, *struct{}) (*bool, error) { return new(true), nil }
	testcluster.Run(t, func(t *testing.T) {
		l, shared := testgateway.New(t, 0, gateway.Config{}), entity.WithStore(store.NewMemory())
		serveBoard := func(n *node.Node) {
			host := entity.NewHost(n, shared)
			entity.NewQuery[struct{}, bool](board, "Get").Handle(host, yes)
			entity.NewQuery[entity.Access, bool](board, "Authorize").Handle(host, func(ctx *entity.Context, _ *struct{}, _ *entity.Access) (*bool, error) {
				return admits.Call(ctx, n, "t", nil)
			})
		}
		serveTeam := func(n *node.Node) { admits.Handle(entity.NewHost(n, shared), yes) }
		start := func(name string, setup func(*node.Node)) *node.Node {
			l.Setup = setup
			n := l.Start(name)
			l.Agree()
			return n
		}
		l.Members = []*node.Node{start("boards", serveBoard)}
		_, public := l.ServeUsers(gateway.Config{}, "board.Get")
		want := func(status int) {
			t.Helper()
			l.WantStatus(status, "POST", public+"/v1/call/board.Get?key=ann", testgateway.SignedIn("ann")...)
		}

		start("teams", serveTeam)
		want(200)
		l.Crash("teams")
		start("teams", nil)
		want(503)
		start("successor", serveTeam)
		want(200)
	})
}
