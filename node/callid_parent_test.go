package node

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/call/callid"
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
		if _, err := work.Call(ctx, c, &job{}, rpc.Peer("b")); err != nil || parent.derived.Load() != 0 {
			t.Errorf("a plain call: %v, with %d derived ids", err, parent.derived.Load())
		}
	})
}

func TestDerivedCallID(t *testing.T) {
	t.Parallel()
	forEachCaller(t, func(t *testing.T, l *idHarness, kind string) {
		l.inMemory = []string{"c"}
		a := l.cluster("a", "b", "c")[0]
		c, parent := l.callerAt(t, kind, a), &fakeParent{id: callid.New(time.Now().Add(time.Minute))}
		ctx := parent.context(t)
		loose, req := rpc.NewMethod[map[string]string, report](deposit.Name()), map[string]string{"Key": "same"}
		for i := range 20 {
			req[fmt.Sprint(i)] = ""
		}
		for range 3 { // the first call learns that the method deduplicates
			if _, err := loose.Call(ctx, c, &req, rpc.Peer("b")); err != nil {
				t.Fatal(err)
			}
		}
		if ids := l.idsOf("same"); len(ids) != 3 || ids[0] != ids[1] || ids[0] != ids[2] || !ids[0].Expires.Equal(parent.id.Expires) {
			t.Errorf("ids %v, want the same three times", ids)
		}
		if _, err := deposit.Call(ctx, c, &job{Key: "own"}, rpc.Peer("b"), rpc.IdempotencyKey("x")); err != nil || parent.derived.Load() != 3 {
			t.Errorf("%v, with %d derived ids for 3 calls without a key", err, parent.derived.Load())
		}

		// The id of a parent with an idempotency key is omitted like any other derived id.
		keyed := &fakeParent{id: callid.ID{Token: "order-17"}}
		if _, err := deposit.Call(keyed.context(t), c, &job{}, rpc.Peer("c")); err != nil {
			t.Errorf("a call to a handler that does not deduplicate: %v", err)
		}

		l.skew.Store(int64(time.Hour))
		_, err := deposit.Call(ctx, c, &job{Key: "late"}, rpc.Peer("b"))
		if wantCode(t, err, rpc.FailedPrecondition); len(l.idsOf("late")) > 0 {
			t.Errorf("an expired derived id was replaced by %v", l.idsOf("late"))
		}
		returned := new(fakeParent)
		if _, err := deposit.Call(returned.context(t), c, &job{}, rpc.Peer("b")); err != nil {
			t.Errorf("a call after the handler has returned: %v", err)
		}
	})
}
