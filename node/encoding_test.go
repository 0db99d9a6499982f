package node

import (
	"bytes"
	"context"
	"errors"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mux"
	"github.com/meshnode/meshnode/transport/wire"
)

// A body that claims an encoding is rejected with a named error. The connection stays open.
func TestEncodedBodyIsRejected(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		n := l.start("a")
		raw := rpc.NewMethod[[]byte, []byte]("test.Raw")
		ran := 0
		raw.Handle(n, func(_ context.Context, req *[]byte) (*[]byte, error) { ran++; return req, nil })
		ep, err := mux.NewEndpoint(mux.Config{Network: l.Network("client"), Cluster: l.name})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(ep.Close)
		conn, err := ep.Dial(t.Context(), n.Addr().String(), "")
		if err != nil {
			t.Fatal(err)
		}
		for _, encoding := range []uint8{1, 2, 77, 0} {
			req := mux.Request{Method: raw.Name(), Body: []byte("body")}
			req.Meta = wire.Meta{Partition: wire.NoPartition, Encoding: encoding}
			reply, err := conn.Call(t.Context(), &req)
			if err != nil {
				t.Fatal(err)
			}
			rejected := rpc.Code(reply.Code) == rpc.InvalidArgument && bytes.Contains(reply.Meta.Message, []byte("unsupported encoding"))
			if rejected != (encoding != 0) {
				t.Errorf("encoding %d: %v %s", encoding, reply.Code, reply.Meta.Message)
			}
			reply.Release()
		}
		if ran != 1 || n.Stats()["bad_bodies"] != 3 {
			t.Errorf("%d handlers ran, %d bad bodies were counted", ran, n.Stats()["bad_bodies"])
		}
		if _, err := raw.Call(context.Background(), n, &[]byte{1}); errors.Is(err, rpc.Unavailable) {
			t.Error(err)
		}
	})
}
