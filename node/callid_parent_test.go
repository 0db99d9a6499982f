package node

import (
	"context"
	"testing"

	"github.com/meshnode/meshnode/rpc"
)

func TestCallsAwaitCommits(t *testing.T) {
	t.Parallel()
	forEachCaller(t, func(t *testing.T, l *idHarness, kind string) {
		c := l.callerAt(t, kind, l.cluster("a", "b")[0])
		parent := &fakeParent{gate: func(ctx context.Context) error {
			<-ctx.Done()
			return rpc.Errorf(rpc.Unavailable, "rolled back")
		}}
		ctx := parent.context(t)
		for i, dest := range []rpc.CallOption{rpc.Peer("a"), rpc.Peer("b"), rpc.Any(rpc.Random)} {
			_, called := work.Call(ctx, c, &job{Key: "k"}, dest)
			errs := []error{called, work.Notify(ctx, c, &job{Key: "k"}, dest)}
			if kind != "contact only" || i == 2 {
				_, opened := whoStream.Open(ctx, c, dest)
				errs = append(errs, opened)
			}
			for _, err := range errs {
				if e := wantCode(t, err, rpc.Unavailable); e.Message != "rolled back" || !rpc.NotExecuted(err) {
					t.Errorf("%+v", *e)
				}
			}
		}
		if ran := l.executed("k"); len(ran) > 0 {
			t.Errorf("executed on %v", ran)
		}
		parent.gate = nil
		if _, err := work.Call(ctx, c, &job{}, rpc.Peer("b")); err != nil {
			t.Errorf("a plain call: %v", err)
		}
	})
}
