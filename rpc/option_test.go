package rpc

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"
)

// acceptor fails every call with Aborted, which shows that its options were accepted.
type acceptor struct{}

func (acceptor) Invoke(context.Context, *Call) error             { return Aborted }
func (acceptor) Targets(context.Context, Dest) ([]string, error) { return nil, Aborted }

func TestCallOptionThatDoesNotApplyIsRejected(t *testing.T) {
	t.Parallel()
	ctx, c, raw := t.Context(), acceptor{}, NewMethod[[]byte, []byte]("test.Raw")
	errOf := func(_ any, err error) error { return err }
	operations := map[string]func(...CallOption) error{
		"Call":   func(o ...CallOption) error { return errOf(raw.Call(ctx, c, nil, o...)) },
		"Notify": func(o ...CallOption) error { return raw.Notify(ctx, c, nil, o...) },
		"Send":   func(o ...CallOption) error { return errOf(raw.Send(ctx, c, nil, o...)) },
		"Gather": func(o ...CallOption) error { return errOf(raw.Gather(ctx, c, nil, o...)) },
		"Open":   func(o ...CallOption) error { return errOf(numbers.Open(ctx, c, o...)) },
		"Follow": func(o ...CallOption) (last error) {
			for _, err := range numbers.Follow(ctx, c, "k", func(*int) *any { return nil }, o...) {
				last = err
			}
			return last
		},
	}
	wantRejected := func(err error, option, op string) {
		t.Helper()
		if text := fmt.Sprint(err); CodeOf(err) != InvalidArgument || !NotExecuted(err) || !strings.Contains(text, "rpc."+option) || !strings.Contains(text, " "+op) {
			t.Errorf("%s with %s: %v", op, option, err)
		}
	}
	for name, row := range map[string]struct {
		option     CallOption
		rejectedBy string
	}{
		"Any":            {Any(Random), "Send Gather Follow"},
		"Key":            {Key("k"), "Gather Follow"},
		"Peer":           {Peer("a"), "Send Gather Follow"},
		"Owners":         {Owners("k", 2), "Call Notify Send Open Follow"},
		"WithMetadata":   {WithMetadata("a", "b"), ""},
		"Timeout":        {Timeout(time.Second), ""},
		"Independent":    {Independent(), ""},
		"OnBehalf":       {OnBehalf(Identity{}), ""},
		"AnsweredBy":     {AnsweredBy(new(string)), "Notify Send Gather"},
		"Into":           {Into(new([]byte)), "Notify Send Gather Open Follow"},
		"OwnerOnly":      {OwnerOnly(), "Send Gather"},
		"CallPriority":   {CallPriority(Critical), "Send"},
		"IdempotencyKey": {IdempotencyKey("id"), "Open Follow"},
		"After":          {After(time.Second), "Call Notify Gather Open Follow"},
	} {
		for op, run := range operations {
			opts, isDest := []CallOption{row.option}, row.option.kind <= optOwners
			if !isDest && op != "Gather" && op != "Follow" {
				opts = append(opts, Key("k"))
			}
			switch err := run(opts...); {
			case strings.Contains(row.rejectedBy, op):
				wantRejected(err, name, op)
			case CodeOf(err) != Aborted:
				t.Errorf("%s with %s: %v", op, name, err)
			case isDest:
				wantRejected(run(row.option, row.option), name, op)
			}
		}
	}
	wantRejected(operations["Call"](Peer("a"), Key("k")), "Peer", "Call")
	wantRejected(operations["Call"](OwnerOnly()), "OwnerOnly", "Call")
	wantRejected(errOf(hello().Call(ctx, c, nil, Into(new([]byte)))), "Into", "Call")
}

func TestMethodOptionThatDoesNotApplyPanics(t *testing.T) {
	t.Parallel()
	hedge := MethodPolicy(CallPolicy{Hedge: HedgeP95})
	for want, declare := range map[string]func(){
		"Hedge does not apply without":     func() { NewMethod[int, int]("a.B", hedge) },
		"Spill does not apply without":     func() { NewMethod[int, int]("a.B", MethodPolicy(CallPolicy{Spill: 2})) },
		"Hedge does not apply to a stream": func() { NewStream[int, int]("a.B", hedge, Idempotent()) },
		"Inline does not apply":            func() { NewStream[int, int]("a.B", Inline()) },
		"MessageRetries does not apply":    func() { NewStream[int, int]("a.B", MessageRetries(1, 0)) },
		"<nil>":                            func() { NewMethod[int, int]("a.B", MethodPolicy(CallPolicy{Hedge: Off, Spill: Off})) },
	} {
		func() {
			defer func() {
				if got := fmt.Sprint(recover()); !strings.Contains(got, want) {
					t.Errorf("got the panic %q, want %q", got, want)
				}
			}()
			declare()
		}()
	}
}
