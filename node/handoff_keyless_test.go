package node

import (
	"context"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/rpc"
)

func TestServiceWithHandoffRefusesCallsWithoutKey(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		ctx := t.Context()
		l := newHarness(t)
		method := rpc.NewMethod[string, int]("tally.Keyless")
		stream := rpc.NewStream[string, int]("tally.KeylessStream")
		perNode := rpc.NewMethod[string, int]("tally.node.Count")
		outsider := l.start("outsider") // it does not know of the handoff
		l.Setup = func(n *Node) {
			method.Handle(n, func(context.Context, *string) (*int, error) {
				t.Error("the call ran")
				return new(0), nil
			})
			stream.Handle(n, func(context.Context, *rpc.ServerStream[string, int]) error {
				t.Error("the stream ran")
				return nil
			})
			perNode.Handle(n, func(context.Context, *string) (*int, error) { return new(1), nil })
		}
		owner, _ := l.startCounterNode("owner")
		l.Agree()
		wantRefused := func(how string, err error) {
			t.Helper()
			if rpc.CodeOf(err) != rpc.InvalidArgument || !rpc.NotExecuted(err) || !strings.Contains(err.Error(), "rpc.Key") {
				t.Errorf("%s: %v", how, err)
			}
		}
		for _, from := range []*Node{owner, outsider} {
			for _, to := range []rpc.CallOption{rpc.Any(""), rpc.Peer("owner")} {
				_, err := method.Call(ctx, from, nil, to)
				wantRefused("Call from "+from.Name(), err)
				_, err = stream.Open(ctx, from, to)
				wantRefused("Open from "+from.Name(), err)
				if err = method.Notify(ctx, from, nil, to); from == owner { // the outsider gets no reply
					wantRefused("Notify", err)
				}
				if _, err = perNode.Call(ctx, from, nil, to); err != nil {
					t.Errorf("a method of another service: %v", err)
				}
			}
			results, err := method.Gather(ctx, from, nil, rpc.Owners("key", 1))
			if err != nil {
				t.Fatal(err)
			}
			wantRefused("Gather from "+from.Name(), results[0].Err)
		}
		if code, _ := dialMsgpackRPC(t, owner).ask(method.Name(), "text"); code != rpc.InvalidArgument.String() {
			t.Errorf("MessagePack-RPC: %s", code)
		}
	})
}
