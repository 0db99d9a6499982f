package protobuf_test

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/rpc/protobuf"
	"github.com/meshnode/meshnode/sim"
)

// A structpb.Value consists of one oneof.
type envelope struct{ Values []*structpb.Value }

var (
	wrap = rpc.NewMethod[structpb.Value, envelope]("pb.Wrap")
	fail = rpc.NewMethod[codes.Code, struct{}]("pb.Fail")
)

func statusWith(code codes.Code, message string) *status.Status {
	s, _ := status.New(code, message).WithDetails(structpb.NewBoolValue(true))
	return s
}

func serve(_ int, n *node.Node) {
	wrap.Handle(n, func(_ context.Context, v *structpb.Value) (*envelope, error) {
		return &envelope{[]*structpb.Value{v, nil}}, nil
	})
	fail.Handle(n, func(_ context.Context, code *codes.Code) (*struct{}, error) {
		return nil, fmt.Errorf("brewing: %w", statusWith(*code, "no tea").Err())
	})
}

func TestMessagesAndStatusesCrossTheMesh(t *testing.T) {
	testsim.Test(t, sim.Config{Nodes: 2, Setup: serve}, func(t *testing.T, c *sim.Cluster) {
		to := rpc.Peer(c.Member(1).Name)
		unknown := new(structpb.Value)
		unknown.ProtoReflect().SetUnknown([]byte{15 << 3, 1})
		for _, sent := range []*structpb.Value{{}, unknown, structpb.NewStringValue(strings.Repeat("x", 300)), structpb.NewStringValue(strings.Repeat("x", 70_000))} {
			got, err := wrap.Call(t.Context(), c.Node(0), sent, to)
			if err != nil || got.Values[0] == nil || !proto.Equal(got.Values[0], sent) || got.Values[1] != nil {
				t.Errorf("%.40v came back as %.40v, %v", sent, got, err)
			}
		}
		for code := codes.Canceled; code <= codes.Unauthenticated; code++ {
			_, err := fail.Call(t.Context(), c.Node(0), &code, to)
			if got := protobuf.Status(err); !proto.Equal(got.Proto(), statusWith(code, "brewing: no tea").Proto()) {
				t.Errorf("%v came back as %v", code, got.Proto())
			}
		}
	})
}

func TestCallersWithoutProtobufSendObjects(t *testing.T) {
	b, _ := rpc.Encode(nil, map[string]int{"cups": 2})
	var got structpb.Struct
	if err := rpc.Decode(b, &got); err != nil || got.Fields["cups"].GetNumberValue() != 2 {
		t.Errorf("got %v, %v", &got, err)
	}
}

func TestDecodingIsBoundedInMemory(t *testing.T) {
	emptyValue := []byte{1<<3 | 2, 0}
	for count, fits := range map[int]bool{100_000: true, 1_000_000: false} {
		b, _ := rpc.Encode(nil, bytes.Repeat(emptyValue, count))
		if err := rpc.Decode(b, new(structpb.ListValue)); (err == nil) != fits {
			t.Errorf("%d values: %v", count, err)
		}
	}
}
