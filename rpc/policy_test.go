package rpc

import (
	"context"
	"testing"
	"time"
)

func TestCallPolicyOr(t *testing.T) {
	t.Parallel()
	base := CallPolicy{Timeout: time.Second, Retries: 2, Backoff: 1, MaxBackoff: 2, Hedge: Off, Spill: Off}
	if got := (CallPolicy{}).Or(base); got != base {
		t.Errorf("nothing said: %+v", got)
	}
	own := CallPolicy{Timeout: time.Hour, Retries: Off, Hedge: HedgeP95, Spill: 1.5}
	want := CallPolicy{Timeout: time.Hour, Retries: Off, Backoff: 1, MaxBackoff: 2, Hedge: HedgeP95, Spill: 1.5}
	if got := own.Or(base); got != want {
		t.Errorf("some said: %+v", got)
	}
}

func TestPolicyOptions(t *testing.T) {
	t.Parallel()
	s := NewMethod[[]byte, []byte]("t.Policy", MethodTimeout(time.Second), Idempotent(), MethodPolicy(CallPolicy{Hedge: time.Millisecond}),
		MethodPolicy(CallPolicy{Retries: 5, Timeout: 2 * time.Second}), MethodPriority(Critical), Unlimited()).Spec()
	if want := (CallPolicy{Timeout: 2 * time.Second, Retries: 5, Hedge: time.Millisecond}); s.policy != want {
		t.Errorf("the policy is %+v, want %+v", s.policy, want)
	}
	if Priority(s.priority) != Critical || !s.unlimited || s.policy.Timeout != 2*time.Second {
		t.Errorf("priority %v, unlimited %v, timeout %v", Priority(s.priority), s.unlimited, s.policy.Timeout)
	}
	for p, name := range map[Priority]string{0: "default", Critical: "critical", Sheddable: "sheddable", 9: "default"} {
		if p.String() != name {
			t.Errorf("priority %d is called %s, want %s", p, p, name)
		}
	}
}

// The options reach the caller, whatever their order.
func TestPolicyCallOptions(t *testing.T) {
	t.Parallel()
	m := NewMethod[[]byte, []byte]("t.Options")
	for _, opts := range [][]CallOption{
		{Key("k"), OwnerOnly(), CallPriority(Sheddable)},
		{CallPriority(Sheddable), OwnerOnly(), Key("k")},
	} {
		_, err := m.Call(context.Background(), callerFunc(func(_ context.Context, c *Call) error {
			if want := (Dest{Kind: ToKey, Key: "k"}); c.Dest != want {
				t.Errorf("the destination is %+v, want %+v", c.Dest, want)
			}
			if !c.OwnerOnly || !c.HasPriority || c.Priority != Sheddable {
				t.Errorf("the call is %+v", c)
			}
			return nil
		}), nil, opts...)
		if err != nil {
			t.Error(err)
		}
	}
}

// callerFunc is a Caller that consists of one function.
type callerFunc func(ctx context.Context, c *Call) error

func (f callerFunc) Invoke(ctx context.Context, c *Call) error { return f(ctx, c) }

func (callerFunc) Targets(context.Context, Dest) ([]string, error) { return nil, nil }

// After returns a copy.
func TestErrorAfter(t *testing.T) {
	t.Parallel()
	first := Errorf(Unavailable, "down")
	if later := first.After(time.Second); first.RetryAfter != 0 || later.RetryAfter != time.Second || later.Message != "down" {
		t.Errorf("%+v became %+v", first, later)
	}
}
