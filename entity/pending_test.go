package entity_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

const wasPending = "returned while an operation was pending"

func TestHandlerThatLeavesAnOperationPendingFails(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		client := h.dial(h.a, true)
		h.define("sleep", func(*entity.Context) error { time.Sleep(time.Second); return nil })
		slowStore(h.harness)
		leave := func(name string, operation func(*entity.Context) error) {
			h.actions[name] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
				go func() { _ = operation(ctx) }()
				synctest.Wait()
				return "", nil
			}
			wantError(t, h.tryPay("x", 1, name, "y"), rpc.Internal, wasPending)
		}
		leave("participant", func(ctx *entity.Context) error { return errOf(h.do.Call(ctx, nil, "y", new("sleep"))) })
		for name, operation := range map[string]func(*entity.Context) error{
			"query":     func(ctx *entity.Context) error { return errOf(h.balance.Call(ctx, h.a, "z", nil)) },
			"forwarded": func(ctx *entity.Context) error { return errOf(h.balance.Call(ctx, client, "z", nil)) },
			"inspect":   func(ctx *entity.Context) error { return errOf(h.kind.Inspect(ctx, h.a, "z")) },
		} {
			leave(name, operation)
			h.relay("in a participant", "y", name)
			wantError(t, h.tryPay("x", 1, "in a participant", "y"), rpc.Internal, wasPending)
			wantError(t, errOf(h.do.Call(t.Context(), h.a, "x", &name)), rpc.Internal, wasPending)
			wantError(t, errOf(h.total.Call(t.Context(), h.a, "x", &payment{Then: name})), rpc.Internal, wasPending)
		}
		h.wantBalance(t, h.a, "x", 0)
		h.wantBalance(t, h.a, "y", 0)
	})
}

func TestPendingReadOfRowsCommitsNothing(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		notes := entity.NewMap[int](h.kind, "notes")
		h.define("write", func(ctx *entity.Context) error { return notes.Set(ctx, "a", 1) })
		h.actions["copy"] = func(ctx *entity.Context, _ *node.Node, a *Account) (string, error) {
			a.Balance++
			go func() {
				value, _, _ := notes.Get(ctx, "a")
				time.Sleep(time.Second)
				_ = notes.Set(ctx, "b", value)
			}()
			synctest.Wait()
			return "", nil
		}
		h.act(t, h.start("a"), "x", "write")
		h.Crash("a")
		n := h.start("b") // has no cached rows
		slowStore(h)
		wantError(t, errOf(h.do.Call(t.Context(), n, "x", new("copy"))), rpc.Internal, wasPending)
		time.Sleep(2 * time.Second)
		h.wantBalance(t, n, "x", 0)
	})
}

func TestLateEffectOfAParticipantFailsItsTransaction(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		var kept *entity.Context
		h.define("keep", func(ctx *entity.Context) error { kept = ctx; return nil })
		h.define("use", func(*entity.Context) error { _ = h.publish(kept, 1); return nil })
		h.relay("both", "y", "keep", "use")
		wantError(t, h.tryPay("x", 1, "both", "y"), rpc.Internal, wasPending)
		h.wantBalance(t, h.a, "y", 0)
	})
}

func TestFaultsFindAGoroutineThatStartsAfterTheReturn(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		h.hostOpts = append(h.hostOpts, entity.Faults())
		h.define("late", func(ctx *entity.Context) error {
			time.AfterFunc(time.Microsecond, func() { _ = h.publish(ctx, 1) })
			return nil
		})
		wantError(t, errOf(h.do.Call(t.Context(), h.start("a"), "x", new("late"))), rpc.Internal, wasPending)
	})
}

func TestIndependentCallMayOutliveItsHandler(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		slowStore(h.harness)
		var calls sync.WaitGroup
		for _, c := range []rpc.Caller{h.a, h.dial(h.a, true)} {
			h.define("detach", func(ctx *entity.Context) error {
				calls.Go(func() { _, _ = h.add.Call(context.WithoutCancel(ctx), c, "z", new(1), rpc.Independent()) })
				synctest.Wait()
				return nil
			})
			h.act(t, h.a, "x", "detach")
		}
		calls.Wait()
		h.wantBalance(t, h.a, "z", 2)
	})
}

func TestCaughtFailureDoesNotDependOnItsPosition(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		keys := []string{"p", "q", "r"}
		for _, failing := range keys {
			h.define("all", func(ctx *entity.Context) error {
				var calls sync.WaitGroup
				for _, key := range keys {
					calls.Go(func() {
						if key == failing {
							_, _ = h.do.Call(ctx, nil, key, new("fail"))
						} else {
							_, _ = h.add.Call(ctx, nil, key, new(1))
						}
					})
				}
				calls.Wait()
				return nil
			})
			h.mustPay("x", 0, "all", keys...)
		}
		for _, key := range keys {
			h.wantBalance(t, h.a, key, 2)
		}
	})
}

func TestNoReadMissesTheWritesOfItsTransaction(t *testing.T) {
	runDurable(t, func(t *testing.T, base *harness) {
		h := newTeller(base)
		plain := rpc.NewMethod[string, int]("plain.Balance")
		h.extra = func(n *node.Node) {
			h.serveTransactions(n)
			plain.Handle(n, func(ctx context.Context, key *string) (*int, error) { return h.balance.Call(ctx, n, *key, nil) })
		}
		h.a, h.c = h.start("a"), h.start("c")
		h.Agree()
		for _, c := range []rpc.Caller{h.a, h.dial(h.a, false), h.dial(h.c, true)} {
			h.define("reads", func(ctx *entity.Context) error {
				refused := []error{errOf(h.rich.Find(ctx, c, entity.Filter[int]{}))}
				for _, err := range h.kind.List(ctx, c, "") {
					refused = append(refused, err)
				}
				for _, key := range []string{"x", "y"} {
					refused = append(refused,
						errOf(h.balance.RPC().Call(ctx, c, nil, rpc.Key(key))),
						errOf(h.total.Call(ctx, c, "w", &payment{To: []string{key}})),
						errOf(h.kind.Inspect(ctx, c, key)),
						errOf(plain.Call(ctx, c, &key)),
						errOf(plain.Call(ctx, c, &key, rpc.Peer("c"))))
				}
				for _, err := range refused {
					wantError(t, err, rpc.FailedPrecondition, "would miss the calling transaction's writes")
				}
				return errors.Join(
					errOf(h.balance.Call(ctx, c, "other", nil)),
					errOf(h.balance.Call(ctx, c, "x", nil, rpc.Independent())),
					errOf(h.rich.Find(ctx, c, entity.Filter[int]{Independent: true})))
			})
			h.relay("in a participant", "y", "reads")
			h.define("in a query", func(ctx *entity.Context) error { return errOf(h.total.Call(ctx, c, "z", &payment{Then: "reads"})) })
			for _, action := range []string{"reads", "in a participant", "in a query"} {
				h.mustPay("x", 1, action, "y")
			}
		}
		h.define("handle", func(ctx *entity.Context) error {
			balance, err := h.balance.Call(ctx, h.a, "new", nil)
			if err == nil && *balance != 7 {
				t.Errorf("the participant's query returned %d; want 7", *balance)
			}
			return err
		})
		h.mustPay("x", 7, "handle", "new")
	})
}
