package entity_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/kernel/schemaforward"
	"github.com/meshnode/meshnode/internal/call/forward"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

// deploy is a cluster whose node a has schema 1, while b and c have schema 2. a owns key, whose state has schema 2.
type deploy struct {
	*teller
	upgraded *teller // only declares and serves
	key      string
	cached   entity.Query[Account, struct{}, int]
}

// newRequest is the request of the method Set in the new version. The old one lacks the field.
type newRequest struct{ Balance int }

type interceptedKey struct{}

func runDeploy(t *testing.T, test func(t *testing.T, h *deploy)) {
	runDurable(t, func(t *testing.T, plain *harness) {
		h := &deploy{teller: newTeller(plain), upgraded: newTeller(newDurableHarness(t, entity.Schema[Account](2, nil)))}
		h.upgraded.store, h.upgraded.actions = h.store, h.actions
		h.withEvents()
		h.Setup = h.serveVersion
		h.a, h.b, h.c = h.start("a"), h.startReader("b"), h.startReader("c")
		h.Agree()
		h.key = ownedKey(h.a, "new")
		h.put(t, h.key, 2, Account{})
		test(t, h)
	})
}

func (h *deploy) startReader(name string) *node.Node {
	return h.Start(name, func(cfg *node.Config) {
		cfg.Interceptors.Server = []rpc.ServerInterceptor{func(ctx context.Context, info *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
			return next(context.WithValue(ctx, interceptedKey{}, info.Method), req)
		}}
	})
}

func (h *deploy) serveVersion(n *node.Node) {
	v := h.upgraded
	if n.Name() == "a" {
		v = h.teller
	}
	v.host = v.serve(n)
	v.serveTransactions(n)
	serveAuthorize(v.harness)
	v.say.Handle(v.host, func(_ *entity.Context, a *Account, _ *struct{}, send func(*string) error) (*string, error) {
		a.Balance++
		return new("done"), errors.Join(send(new("x")), send(new("y")))
	})
	h.cached = entity.NewQuery[struct{}, int](v.kind, "Cached", entity.CachedRead())
	h.cached.Handle(v.host, func(_ *entity.Context, a *Account, _ *struct{}) (*int, error) { return &a.Balance, nil })
	if v == h.teller {
		entity.NewMethod[struct{}, int](v.kind, "Set").Handle(v.host, func(*entity.Context, *Account, *struct{}) (*int, error) { return nil, nil })
		return
	}
	h.set().Handle(v.host, func(_ *entity.Context, a *Account, req *newRequest) (*int, error) {
		a.Balance = req.Balance
		return nil, nil
	})
}

func (h *deploy) set() entity.Method[Account, newRequest, int] {
	return entity.NewMethod[newRequest, int](h.upgraded.kind, "Set")
}

func TestCallToNewerSchemaIsForwarded(t *testing.T) {
	runDeploy(t, func(t *testing.T, h *deploy) {
		ctx, sub := t.Context(), h.subscribe(h.a, h.key, "")
		for i, n := range []*node.Node{h.a, h.b, h.c} {
			h.mustDo(n, h.key, "count")
			for _, q := range []entity.Query[Account, struct{}, int]{h.balance, h.cached} {
				if got, err := q.Call(ctx, n, h.key, nil); err != nil || *got != i+1 {
					t.Errorf("%s through %s: %v, %v; want %d", q.Name(), n.Name(), got, err, i+1)
				}
			}
		}
		if forwarded, failed := metric(h.a, "_relayed_total"), metric(h.a, "_state_errors_total"); forwarded != 9 || failed != 0 {
			t.Errorf("%d forwarded calls and %d state errors; want 9 and 0", forwarded, failed)
		}
		h.define("emit", func(ctx *entity.Context) error {
			return errors.Join(h.events.Emit(ctx, new(any("now"))), rpc.Errorf(rpc.NotFound, "no"))
		})
		_, err := h.do.Call(ctx, h.a, h.key, new("emit"))
		wantError(t, err, rpc.NotFound, "no")
		sub.expect("open:0 1=1 2=2 3=3 ~3=now")

		chunks := ""
		if _, err := h.say.Stream(ctx, h.a, h.key, nil, func(s *string) error { chunks += *s; return nil }); err != nil || chunks != "xy" {
			t.Errorf("the chunks are %q, and the error is %v", chunks, err)
		}
		for range 2 {
			if a, err := h.add.Call(ctx, h.b, h.key, new(1), rpc.IdempotencyKey("once")); err != nil || a.Balance != 5 {
				t.Errorf("with an idempotency key: %v, %v; want 5", a, err)
			}
		}
		_, err = h.kind.Inspect(ctx, h.a, h.key)
		if err := errors.Join(err, h.kind.Delete(ctx, h.a, h.key)); err != nil {
			t.Error(err)
		}
		h.wantBalance(t, h.a, h.key, 0)
	})
}

func TestForwardedCallKeepsItsCallerAndMetadata(t *testing.T) {
	runDeploy(t, func(t *testing.T, h *deploy) {
		h.actions["who"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
			info, _ := rpc.InfoFrom(ctx)
			return fmt.Sprintln(info.Caller.Name, info.Peer, info.Metadata["tenant"], ctx.Value(interceptedKey{})), nil
		}
		for _, n := range h.Nodes() {
			got, err := h.do.Call(t.Context(), n, h.key, new("who"), rpc.WithMetadata("tenant", "t"))
			if want := fmt.Sprintln(n.Name(), n.Name(), "t account.Do"); err != nil || *got != want {
				t.Errorf("got %v, %v; want %q", got, err, want)
			}
		}
		forged, _ := rpc.Encode(nil, &schemaforward.Request{Method: h.balance.Name(), Key: h.key})
		reply, err := forward.Method.Call(t.Context(), h.a, &forward.Request{Method: "mesh.Relay", Body: forged, Peer: "c"}, rpc.Peer("b"))
		if err != nil {
			t.Fatal(err)
		}
		wantError(t, reply.Answers[0].Err(), rpc.PermissionDenied, "is for nodes")
	})
}

func TestForwardingKeepsOrderOfMessagesAndOneWayCalls(t *testing.T) {
	runDeploy(t, func(t *testing.T, h *deploy) {
		const count = 30
		for i := range 2 * count {
			h.actions[fmt.Sprint(i)] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) {
				if a.Balance == i {
					a.Balance++
				}
				return "", nil
			}
		}
		h.define("send", func(ctx *entity.Context) error {
			for i := range count {
				if _, err := h.do.Send(ctx, nil, h.key, new(fmt.Sprint(count+i))); err != nil {
					return err
				}
			}
			return nil
		})
		h.define("timer", func(ctx *entity.Context) error { return h.set().SetTimer(ctx, "set", entity.After(0), &newRequest{-1}) })
		for i := range count {
			if err := h.do.Notify(t.Context(), h.b, h.key, new(fmt.Sprint(i))); err != nil {
				t.Fatal(err)
			}
		}
		h.wantBalance(t, h.b, h.key, count)
		await := func(action string, want int) {
			h.mustDo(h.a, h.key, action)
			testkit.Eventually(t, timeout, fmt.Sprint("the balance is ", want), func() bool { return h.deposit(h.a, h.key, 0) == want })
		}
		await("send", 2*count)
		await("timer", -1)
	})
}

func TestTransactionWithNewerParticipantIsForwarded(t *testing.T) {
	runDeploy(t, func(t *testing.T, h *deploy) {
		payer := ownedKey(h.a, "old")
		h.deposit(h.a, payer, 10)
		h.deposit(h.a, h.key, 1)
		if sum, err := h.total.Call(t.Context(), h.a, payer, &payment{To: []string{payer, h.key}}); err != nil || *sum != 11 {
			t.Errorf("the total is %v, %v; want 11", sum, err)
		}
		h.mustPay(payer, 3, "", h.key)
		if got, err := h.cached.Call(t.Context(), h.a, payer, nil); err != nil || *got != 7 {
			t.Errorf("the cached balance is %v, %v; want 7", got, err)
		}
		h.wantBalance(t, h.a, h.key, 4)
	})
}

func TestForwardedCallsSurviveTheirReader(t *testing.T) {
	for name, fault := range map[string]func(*deploy, string){
		"crash": (*deploy).Crash, "freeze": (*deploy).Freeze, "stop": func(h *deploy, name string) { _ = h.Stop(name) },
	} {
		t.Run(name, func(t *testing.T) {
			runDeploy(t, func(t *testing.T, h *deploy) {
				slowStore(h.harness)
				h.actions["where"] = func(_ *entity.Context, n *node.Node, _ *Account) (string, error) { return n.Name(), nil }
				reader := h.act(t, h.a, h.key, "where")
				var calls sync.WaitGroup
				balances := make([]int, 100)
				for i := range balances {
					calls.Go(func() {
						time.Sleep(time.Duration(i) * 5 * time.Millisecond)
						if a, err := h.add.Call(t.Context(), h.a, h.key, new(1)); err != nil {
							t.Error(err)
						} else {
							balances[i] = a.Balance
						}
					})
				}
				time.Sleep(250 * time.Millisecond)
				fault(h, reader)
				calls.Wait()
				if slices.Sort(balances); len(slices.Compact(balances)) != 100 {
					t.Errorf("two calls have the same reply: %v", balances)
				}
				h.wantBalance(t, h.a, h.key, 100)
			})
		})
	}
}

func TestForwardingUsesAnyReaderWhileOneExists(t *testing.T) {
	runDeploy(t, func(t *testing.T, h *deploy) {
		_, err := admin.Drain.Call(t.Context(), h.a, nil, rpc.Peer("b"))
		if err := errors.Join(err, h.Stop("c")); err != nil {
			t.Fatal(err)
		}
		h.deposit(h.a, h.key, 1)
		h.put(t, "future", 3, Account{})
		_, err = h.add.Call(t.Context(), h.a, "future", new(1))
		wantError(t, err, rpc.Unavailable, "has schema version 3, and this node knows only 1")
		if err := errors.Join(h.kind.Delete(t.Context(), h.a, "future"), h.Stop("b")); err != nil {
			t.Fatal(err)
		}
		_, err = h.balance.Call(t.Context(), h.a, h.key, nil)
		wantError(t, err, rpc.Unavailable, "has schema version 2")

		early := make(chan error)
		go func() {
			_, err := h.add.Call(t.Context(), h.a, h.key, new(1))
			early <- err
		}()
		time.Sleep(100 * time.Millisecond)
		h.startReader("d")
		if err := <-early; err != nil {
			t.Errorf("a call just before a reader is announced: %v", err)
		}
		h.wantBalance(t, h.a, h.key, 2)
	})
}
