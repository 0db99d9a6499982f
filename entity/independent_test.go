package entity_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

const onlyQueries = "a handler may only query other entities"

func errOf[T any](_ T, err error) error { return err }

func wantRefused(t *testing.T, errs ...error) {
	t.Helper()
	for i, err := range errs {
		if wantError(t, err, rpc.FailedPrecondition, onlyQueries); !rpc.NotExecuted(err) {
			t.Errorf("call %d may have been executed: %v", i, err)
		}
	}
}

func (h *harness) dial(contact *node.Node, contactOnly bool) *client.Client {
	c, err := client.Dial(h.t.Context(), contact.Addr().String(), client.Config{Network: h.Network(fmt.Sprint("client-", contact.Name())), ContactOnly: contactOnly})
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(c.Close)
	return c
}

func TestHandlerOnlyQueriesUnlessIndependent(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, h *harness) {
		untyped, plain := rpc.NewMethod[int, Account](h.add.Name()), rpc.NewMethod[string, Account]("plain.Add")
		h.extra = func(n *node.Node) {
			h.say.Handle(h.host, func(*entity.Context, *Account, *struct{}, func(*string) error) (*string, error) { return nil, nil })
			plain.Handle(n, func(ctx context.Context, key *string) (*Account, error) { return h.add.Call(ctx, n, *key, new(1)) })
		}
		a, b := h.start("a"), h.start("b")
		h.Agree()
		for name, c := range map[string]rpc.Caller{"local": a, "remote": b, "client": h.dial(a, false), "forwarded": h.dial(b, true)} {
			key, before := ownedKey(a, name), dropped(a, b)
			h.define("refused", func(ctx *entity.Context) error {
				if err := untyped.Notify(ctx, c, new(100), rpc.Key(key)); err != nil {
					return err
				}
				if time.Sleep(time.Second); dropped(a, b) != before+1 {
					t.Errorf("%s: the untyped Notify was not counted as dropped", name)
				}
				wantRefused(t, errOf(h.add.Call(ctx, c, key, new(100))), errOf(h.add.RPC().Call(ctx, c, new(100), rpc.Key(key))),
					h.add.Notify(ctx, c, key, new(100)), h.add.RPC().Notify(ctx, c, new(100), rpc.Key(key)),
					errOf(untyped.Call(ctx, c, new(100), rpc.Key(key))), errOf(h.say.Stream(ctx, c, key, nil, nil)), h.kind.Delete(ctx, c, key))
				return nil
			})
			h.define("allowed", func(ctx *entity.Context) error {
				if err := errors.Join(h.kind.Delete(ctx, c, key, rpc.Independent()), errOf(h.balance.Call(ctx, c, key, nil)),
					h.add.Notify(ctx, c, key, new(1), rpc.Independent()), errOf(h.add.Call(ctx, c, key, new(1), rpc.Independent())),
					errOf(untyped.Call(ctx, c, new(1), rpc.Key(key), rpc.Independent())),
					errOf(plain.Call(ctx, c, &key, rpc.Key(key))), errOf(plain.Call(ctx, c, &key, rpc.Peer("a")))); err != nil {
					return err
				}
				return rpc.Errorf(rpc.NotFound, "rolled back")
			})
			wantError(t, errOf(h.do.Call(t.Context(), a, "x", new("allowed"), rpc.Independent())), rpc.NotFound, "rolled back")
			h.act(t, a, "x", "refused")
			if got := h.deposit(a, key, 0); got != 5 {
				t.Errorf("%s: a balance of %d; want 5", name, got)
			}
		}
	})
}

func TestCallsToOthersThanParticipants(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		h.actions["stray"] = func(ctx *entity.Context, n *node.Node, _ *Account) (string, error) {
			for _, c := range []rpc.Caller{nil, n} {
				wantRefused(t, errOf(h.add.Call(ctx, c, "z", nil)), h.add.Notify(ctx, c, "y", nil), errOf(h.say.Stream(ctx, c, "z", nil, nil)))
			}
			wantError(t, errOf(h.balance.Call(ctx, nil, "z", nil)), rpc.FailedPrecondition, `declare the key "z" as a participant`)
			wantError(t, errOf(h.add.Call(ctx, nil, "z", nil, rpc.Independent())), rpc.FailedPrecondition, "pass a node")
			return "", errOf(h.add.Call(ctx, n, "z", new(1), rpc.Independent(), rpc.IdempotencyKey(ctx.CallID())))
		}
		h.relay("in a participant", "y", "stray", "stray")
		h.mustPay("x", 1, "stray", "y")
		h.mustPay("x", 1, "in a participant", "y")
		if _, err := h.total.Call(t.Context(), h.a, "x", &payment{To: []string{"y"}, Then: "stray"}); err != nil {
			t.Error(err)
		}
		h.wantBalance(t, h.a, "z", 4)
	})
}

// Other transactions borrow the target of an independent call, in the caller's batch and in batches that wait for it.
func TestLoansDoNotDeadlockIndependentCalls(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		slowStore(h.harness)
		for _, owner := range h.nodes { // so that it is borrowed before x, with it, and after it
			x, y, target := ownedKey(h.b, "x"), ownedKey(h.c, "y"), ownedKey(owner, "target")
			h.actions["call"] = func(ctx *entity.Context, n *node.Node, _ *Account) (string, error) {
				return "", errors.Join(errOf(h.add.Call(ctx, n, target, new(2), rpc.Independent())),
					errOf(h.pay.Call(ctx, n, target, &payment{To: []string{"other"}, Amount: 1}, rpc.Independent())))
			}
			h.relay("in a participant", y, "call")
			var callers sync.WaitGroup
			for range 3 {
				callers.Go(func() { h.act(t, h.a, x, "call") })
				callers.Go(func() { h.mustPay(x, 1, "call", y) })
				callers.Go(func() { h.mustPay(x, 1, "in a participant", y) })
				callers.Go(func() { h.mustPay(x, 1, "", target) })
				callers.Go(func() { h.mustPay(target, 1, "", x) })
			}
			callers.Wait()
			h.wantBalance(t, h.a, target, 9)
		}
	})
}

func TestGoroutineCallsMethodsAfterItsHandler(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		var detached context.Context
		h.define("detach", func(ctx *entity.Context) error { detached = context.WithoutCancel(ctx); return nil })
		n := h.start("a")
		h.act(t, n, "x", "detach")
		if _, err := h.add.Call(detached, n, "x", nil); err != nil {
			t.Error(err)
		}
	})
}

func TestIndependentMessageIsNotRolledBack(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		n, id := h.start("a"), ""
		h.define("send", func(ctx *entity.Context) (err error) {
			id, err = h.add.Send(ctx, n, "y", new(1), rpc.Independent())
			return cmp.Or(err, error(rpc.Errorf(rpc.NotFound, "rolled back")))
		})
		wantError(t, errOf(h.do.Call(t.Context(), n, "x", new("send"))), rpc.NotFound, "rolled back")
		if _, err := h.add.Await(t.Context(), n, id); err != nil {
			t.Error(err)
		}
	})
}

func TestIndependentCycleEndsAtItsDeadline(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, h *harness) {
		n := h.start("a")
		h.define("self", func(ctx *entity.Context) error {
			return errOf(h.add.Call(ctx, n, "x", new(1), rpc.Independent(), rpc.Timeout(time.Second)))
		})
		wantError(t, errOf(h.do.Call(t.Context(), n, "x", new("self"))), rpc.DeadlineExceeded, "")
		h.deposit(n, "x", 1) // the entity is free again
	})
}
