package node

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mux"
	"github.com/meshnode/meshnode/transport/wire"
)

// The handlers of a whole service cope with names that no method can have, and give way to a
// handler of one method.
func TestHandleService(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b")
		a, b := nodes[0], nodes[1]
		if err := b.HandleService("cart", func(context.Context, string, []byte) ([]byte, error) { return []byte{0xc0}, nil }); err != nil {
			t.Fatal(err)
		}
		conn, err := coreOf(a).router.View().Peers["b"].Conn(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		reply, err := conn.Call(t.Context(), &mux.Request{Method: "cart.a b", Meta: wire.Meta{Partition: wire.NoPartition}})
		if err != nil || rpc.Code(reply.Code) != rpc.Unimplemented {
			t.Errorf("a bad name: %+v, %v", reply, err)
		}
		add := rpc.NewMethod[job, report]("cart.Add")
		if got, err := add.Call(t.Context(), a, &job{}, rpc.Peer("b")); err != nil || got.Node != "" {
			t.Errorf("by the service: %+v, %v", got, err)
		}
		add.Handle(b, func(context.Context, *job) (*report, error) { return &report{Node: "its own"}, nil })
		if got, err := add.Call(t.Context(), a, &job{}, rpc.Peer("b")); err != nil || got.Node != "its own" {
			t.Errorf("by its own handler: %+v, %v", got, err)
		}
		methods, err := adminrpc.Methods.Call(t.Context(), a, &adminrpc.MethodsRequest{}, rpc.Peer("b"))
		if err != nil || !slices.Contains(methods.Methods, "cart.*") || !slices.Contains(methods.Methods, "cart.Add") {
			t.Errorf("%+v, %v", methods, err)
		}
	})
}

// The error of an unsent nested call does not make the outer call count as not executed.
func TestServiceFuncRefusesOnlyExplicitly(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := newHarness(t).cluster("a", "b")
		var runs atomic.Int32
		err := nodes[1].HandleService("cart", func(ctx context.Context, method string, _ []byte) ([]byte, error) {
			if info, _ := rpc.InfoFrom(ctx); runs.Add(1) == 1 && method == "cart.Refuse" {
				info.SetRefused()
			}
			_, err := work.Call(ctx, nodes[1], &job{}, rpc.Peer("nobody"))
			return nil, err
		})
		if err != nil {
			t.Fatal(err)
		}
		for method, want := range map[string]int32{"cart.Add": 1, "cart.Refuse": 2} {
			runs.Store(0)
			_, err := rpc.NewMethod[job, report](method).Call(t.Context(), nodes[0], &job{}, rpc.Peer("b"))
			if wantCode(t, err, rpc.Unavailable); rpc.NotExecuted(err) || runs.Load() != want {
				t.Errorf("%s ran %d times, want %d; not executed: %v", method, runs.Load(), want, rpc.NotExecuted(err))
			}
		}
	})
}
