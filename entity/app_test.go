package entity_test

import (
	"context"
	"testing"

	"github.com/meshnode/meshnode/internal/entities/appproto"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// scriptedApp uses each request as its response, and replies with the state that it has received.
type scriptedApp struct{}

func (scriptedApp) Refresh(context.Context) {}

func (scriptedApp) Invoke(_ context.Context, req *appproto.Request) (*appproto.Response, error) {
	return appproto.ParseResponse([]byte(`{"reply":` + string(req.State) + "," + string(req.Request[1:])))
}

func TestAppResponseWithInvalidEffectChangesNothing(t *testing.T) {
	type object = map[string]any
	swap := rpc.NewMethod[object, int]("cell.Swap")
	forBothKinds(t, func(t *testing.T, h *harness) {
		h.extra = func(*node.Node) {
			if err := h.host.Internal().Serve(appproto.Kind{Name: "cell", Memory: h.store == nil}, scriptedApp{}); err != nil {
				t.Fatal(err)
			}
		}
		n, key := h.start("a"), rpc.Key("x")
		if _, err := swap.Call(t.Context(), n, &object{"state": 1}, key); err != nil {
			t.Fatal(err)
		}
		_, err := swap.Call(t.Context(), n, &object{"state": 2, "timers": []object{{"name": "t", "method": "Swap", "cron": "never"}}}, key)
		wantError(t, err, rpc.Internal, "timers[0]")
		old, err := swap.Call(t.Context(), n, &object{"state": 3}, key)
		if err != nil {
			t.Fatal(err)
		}
		if *old != 1 {
			t.Errorf("state %d after the invalid response; want 1", *old)
		}
	})
}
