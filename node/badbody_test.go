package node

import (
	"context"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mux"
	"github.com/meshnode/meshnode/transport/wire"
)

func TestUndecodableBodyIsCountedAndKeepsItsConnection(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		n := l.start("a")
		echo := rpc.NewMethod[int, int]("test.Echo")
		ran := 0
		echo.Handle(n, func(_ context.Context, req *int) (*int, error) { ran++; return req, nil })
		ep, err := mux.NewEndpoint(mux.Config{Network: l.Network("client"), Cluster: l.name})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(ep.Close)
		conn, err := ep.Dial(t.Context(), n.Addr().String(), "")
		if err != nil {
			t.Fatal(err)
		}
		call := func(body byte) rpc.Code {
			reply, err := conn.Call(t.Context(), &mux.Request{Method: echo.Name(), Body: []byte{body}, Meta: wire.Meta{Partition: wire.NoPartition}})
			if err != nil {
				t.Fatal(err)
			}
			defer reply.Release()
			return rpc.Code(reply.Code)
		}
		const neverUsed = 0xc1 // in MessagePack
		if bad, good := call(neverUsed), call(1); bad != rpc.InvalidArgument || good != rpc.OK {
			t.Errorf("the codes are %v and %v", bad, good)
		}
		if ran != 1 || n.Stats()["bad_bodies"] != 1 {
			t.Errorf("%d handlers ran, %d bad bodies were counted", ran, n.Stats()["bad_bodies"])
		}
	})
}
