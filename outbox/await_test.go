package outbox

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/rpc"
)

// keeper stands for a node that keeps one call, which ends at a time.
type keeper struct {
	rpc.Caller // nil: only Invoke is called

	info CallInfo
	ends time.Time
	mute bool // it does not answer ShowMethod
}

func (k keeper) Invoke(ctx context.Context, call *rpc.Call) error {
	if call.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, call.Timeout)
		defer cancel()
	}
	var ended <-chan time.Time
	switch {
	case call.Spec == EnqueueMethod.Spec():
		call.Reply = &EnqueueReply{ID: "id"}
		dispatch.SetPeer(call, "a")
		return nil
	case call.Spec == AwaitMethod.Spec():
		ended = time.After(time.Until(k.ends))
	case !k.mute:
		call.Reply = &k.info
		return nil
	}
	select {
	case <-ended:
		call.Reply = &AwaitReply{}
		return nil
	case <-ctx.Done():
		return rpc.AsError(ctx.Err())
	}
}

// A wait that runs out says what holds the call up. It takes neither more nor less time for that.
func TestRemoteAwaitSaysWhy(t *testing.T) {
	const never = 24 * time.Hour
	stuck := CallInfo{State: "pending", Reason: "b is down"}
	for name, c := range map[string]struct {
		keeper     keeper
		wait, ends time.Duration
		why        string
	}{
		"a short wait":         {keeper{info: stuck}, 100 * time.Millisecond, never, "b is down"},
		"several rounds":       {keeper{info: stuck}, 3 * awaitRound, never, "b is down"},
		"not due":              {keeper{info: CallInfo{State: laterState, Reason: "due at noon"}}, time.Second, never, "due at noon"},
		"no reason":            {keeper{info: CallInfo{State: "pending"}}, time.Second, never, ""},
		"no answer":            {keeper{mute: true}, time.Second, never, ""},
		"ends at last":         {keeper{info: stuck}, time.Second, 999 * time.Millisecond, ""},
		"ends, with no answer": {keeper{mute: true}, time.Second, 999 * time.Millisecond, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				c.keeper.ends = began.Add(c.ends)
				ctx, cancel := context.WithTimeout(t.Context(), c.wait)
				defer cancel()
				q := Remote(c.keeper)
				id, err := q.Add(ctx, rpc.DurableCall{Key: "k"})
				if err != nil {
					t.Fatal(err)
				}
				_, err = q.Await(ctx, id)
				if took := time.Since(began); took != min(c.wait, c.ends) || (err == nil) != (c.ends < c.wait) {
					t.Fatalf("after %v: %v", took, err)
				}
				if err == nil {
					return
				}
				if _, why, _ := strings.Cut(err.Error(), "; the call is still pending: "); why != c.why || rpc.CodeOf(err) != rpc.DeadlineExceeded {
					t.Errorf("%v; want DeadlineExceeded with the reason %q", err, c.why)
				}
			})
		})
	}
}
