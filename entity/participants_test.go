package entity_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

type payment struct {
	To     []string
	Amount int
	Then   string // an action of the harness, which runs last
}

// teller is a harness with transactions, on the nodes a, b and c.
type teller struct {
	*harness
	a, b, c *node.Node
	pay     entity.Method[Account, payment, string]
	total   entity.Query[Account, payment, int]     // of To
	audit   entity.Method[Account, payment, string] // its participants are of a kind that nobody serves
	rich    entity.Index[int]
}

func newTeller(plain *harness) *teller {
	h, to := &teller{harness: plain}, entity.Participants(plain.kind, "To")
	h.pay, h.total = entity.NewMethod[payment, string](h.kind, "Pay", to), entity.NewQuery[payment, int](h.kind, "Total", to)
	h.audit = entity.NewMethod[payment, string](h.kind, "Audit", entity.Participants(entity.New[int]("auditor"), "To"))
	h.rich = entity.NewIndex(h.kind, "rich", 1, func(a *Account) (int, bool) { return a.Balance, a.Balance > 0 })
	h.define("", func(*entity.Context) error { return nil })
	h.define("fail", func(*entity.Context) error { return rpc.Errorf(rpc.NotFound, "no") })
	h.extra = h.serveTransactions
	return h
}

func runTeller(t *testing.T, test func(t *testing.T, h *teller)) {
	runDurable(t, func(t *testing.T, plain *harness) {
		h := newTeller(plain)
		h.a, h.b, h.c = h.start("a"), h.start("b"), h.start("c")
		h.Agree()
		test(t, h)
	})
}

func (h *teller) serveTransactions(n *node.Node) {
	pay := func(ctx *entity.Context, a *Account, p *payment) (*string, error) {
		for _, key := range p.To {
			if a.Balance -= p.Amount; p.Amount != 0 {
				if _, err := h.add.Call(ctx, nil, key, &p.Amount); err != nil {
					return nil, err
				}
			}
		}
		answer, err := h.actions[p.Then](ctx, n, a)
		return &answer, err
	}
	h.pay.Handle(h.host, pay)
	h.audit.Handle(h.host, pay)
	h.total.Handle(h.host, func(ctx *entity.Context, a *Account, p *payment) (*int, error) {
		sum := 0
		for _, key := range p.To {
			balance, err := h.balance.Call(ctx, nil, key, nil)
			if err != nil {
				return nil, err
			}
			sum += *balance
		}
		_, err := h.actions[p.Then](ctx, n, a)
		return &sum, err
	})
}

// ownedKey returns a key that starts with prefix, and that n owns.
func ownedKey(n *node.Node, prefix string) string {
	for i := 0; ; i++ {
		if _, owner := n.TableOf("account").Lookup(fmt.Sprint(prefix, i)); owner == n.Name() {
			return fmt.Sprint(prefix, i)
		}
	}
}

func (h *teller) tryPay(from string, amount int, then string, to ...string) error {
	_, err := h.pay.Call(h.t.Context(), h.c, from, &payment{to, amount, then}, rpc.Timeout(time.Minute))
	return err
}

func (h *teller) mustPay(from string, amount int, then string, to ...string) {
	h.t.Helper()
	if err := h.tryPay(from, amount, then, to...); err != nil {
		h.t.Error(err)
	}
}

// relay defines an action that runs others on a participant, and returns the first error.
func (h *teller) relay(name, key string, actions ...string) {
	h.define(name, func(ctx *entity.Context) (all error) {
		for _, action := range actions {
			if _, err := h.do.Call(ctx, nil, key, &action); all == nil {
				all = err
			}
		}
		return all
	})
}

// count sums a metric without labels over all nodes.
func (h *teller) count(name string) (sum int) {
	for _, n := range h.Nodes() {
		var text strings.Builder
		_ = n.WriteMetrics(&text)
		_, rest, _ := strings.Cut(text.String(), "\nmeshnode_"+name+"_total ")
		var value int
		if _, err := fmt.Sscan(rest, &value); err != nil {
			h.t.Fatal(name, err)
		}
		sum += value
	}
	return sum
}

func TestEffectsOfParticipantsCommitTogether(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		x, y, notes := ownedKey(h.a, "x"), ownedKey(h.b, "y"), entity.NewList[int](h.kind, "notes")
		h.define("effects", func(ctx *entity.Context) error {
			earlier, unread := notes.Last(ctx, 10)
			_, unpushed := notes.Push(ctx, len(earlier))
			_, unsent := h.add.Send(ctx, nil, "z", new(-1))
			return errors.Join(unread, unpushed, unsent, h.events.Emit(ctx, new(any("t"))), h.publish(ctx, fmt.Sprint(earlier)),
				h.add.SetTimer(ctx, "t", entity.After(time.Second), new(100)))
		})
		h.relay("twice", y, "effects", "effects")
		h.relay("then fail", y, "effects", "fail")
		events := make(chan any, 10)
		go func() {
			for notice := range h.events.Subscribe(t.Context(), h.c, y, "") {
				if notice.Gap {
					events <- "gap"
				} else if notice.Event != nil {
					events <- *notice.Event
				}
			}
		}()
		wantError(t, h.tryPay(x, 5, "then fail", y), rpc.NotFound, "no")
		time.Sleep(3 * time.Second)
		h.wantBalances(t, h.a, []string{x, y, "z"}, 0)

		h.mustPay(x, 5, "twice", y)
		if page, err := h.rich.Find(t.Context(), h.a, entity.Filter[int]{}); err != nil || len(page.Entities) != 1 || page.Entities[0].Key != y {
			t.Errorf("the index has %v, %v", page, err)
		}
		h.mustDo(h.a, y, "effects")
		time.Sleep(3 * time.Second)
		h.wantBalance(t, h.a, x, -5)
		h.wantBalance(t, h.a, y, 105)
		h.wantBalance(t, h.a, "z", -3)
		var got []string
		for len(events) > 0 {
			got = append(got, fmt.Sprint(<-events))
		}
		if slices.Sort(got); strings.Join(got, ",") != "[0 1],[0],[],t,t,t" {
			t.Errorf("the subscriber got %q", got)
		}
	})
}

func TestCaughtErrorOfParticipantHasNoEffect(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		h.actions["refuse"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) {
			a.Balance = 99
			return "", errors.New("no")
		}
		h.actions["panic"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) { a.Balance = 99; panic("no") }
		h.define("catch", func(ctx *entity.Context) error {
			var calls sync.WaitGroup
			for _, action := range []string{"refuse", "panic"} {
				calls.Go(func() {
					_, err := h.do.Call(ctx, nil, "y", &action)
					wantError(t, err, rpc.Internal, "")
				})
			}
			calls.Wait()
			return nil
		})
		h.mustPay("x", 5, "catch", "y")
		h.wantBalance(t, h.a, "x", -5)
		h.wantBalance(t, h.a, "y", 5)
	})
}

func TestTransactionIsAnOrdinaryMethod(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		slowStore(h.harness)
		h.define("gift", func(ctx *entity.Context) error { _, err := h.add.Call(ctx, nil, "y", new(1)); return err })
		var duplicates sync.WaitGroup
		for range 5 {
			duplicates.Go(func() {
				if _, err := h.pay.Call(t.Context(), h.a, "x", &payment{To: []string{"y"}, Then: "gift"}, rpc.IdempotencyKey("once")); err != nil {
					t.Error(err)
				}
			})
		}
		duplicates.Wait()
		if n := h.count("transaction_conflicts"); n > 0 {
			t.Errorf("the duplicates have made %d batches conflict", n)
		}
		h.wantBalance(t, h.a, "y", 1)

		// The result shows the order of all calls.
		p := &payment{To: []string{"y"}, Amount: 1}
		h.actions["double"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) { a.Balance *= 2; return "", nil }
		h.define("later", func(ctx *entity.Context) error {
			for range 10 {
				_, _ = h.pay.Send(ctx, nil, "x", p)
				_, _ = h.do.Send(ctx, nil, "x", new("double"))
			}
			return h.pay.SetTimer(ctx, "t", entity.After(20*time.Second), p)
		})
		h.mustDo(h.a, "x", "later")
		time.Sleep(30 * time.Second)
		h.wantBalance(t, h.a, "x", -2047)
		for range 10 {
			if err := errors.Join(h.pay.Notify(t.Context(), h.a, "w", p), h.do.Notify(t.Context(), h.a, "w", new("double"))); err != nil {
				t.Fatal(err)
			}
		}
		h.wantBalance(t, h.a, "w", -2046)
		h.wantBalance(t, h.a, "y", 22)
	})
}

func TestBadParticipants(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		var many []string
		for i := range 101 {
			many = append(many, fmt.Sprint("k", i))
		}
		h.put(t, "newer", 2, &Account{})
		h.actions["grow"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) {
			a.Log = map[string]int{strings.Repeat("x", 9<<20): 1}
			return "", nil
		}
		h.actions["grow both"] = func(ctx *entity.Context, n *node.Node, a *Account) (string, error) {
			_, _ = h.do.Call(ctx, nil, "y", new("grow"))
			return h.actions["grow"](ctx, n, a)
		}
		h.define("delete", func(ctx *entity.Context) error { ctx.Delete(); return nil })
		h.define("nest", func(ctx *entity.Context) error { _, err := h.pay.Call(ctx, nil, "y", nil); return err })
		h.relay("revive", "y", "delete", "grow")
		wantError(t, h.tryPay("x", 1, "", "y", ""), rpc.InvalidArgument, `the field "To" must hold`)
		wantError(t, h.tryPay("x", 1, "", "y", strings.Repeat("k", 1025)), rpc.InvalidArgument, "1 to 1024 bytes")
		wantError(t, h.tryPay("x", 1, "", "y", "x"), rpc.InvalidArgument, "its own participant")
		wantError(t, h.tryPay("x", 1, "", slices.Repeat([]string{"y"}, 1001)...), rpc.InvalidArgument, "at most 1000 keys")
		wantError(t, h.tryPay("x", 1, "", many...), rpc.InvalidArgument, "101 participants")
		wantError(t, h.tryPay("x", 1, "", "y", "newer"), rpc.Unavailable, "schema")
		wantError(t, h.tryPay("x", 1, "grow both", "y"), rpc.ResourceExhausted, "too large")
		wantError(t, h.tryPay("x", 1, "nest", "y"), rpc.FailedPrecondition, "do not nest")
		wantError(t, h.tryPay("x", 1, "revive", "y"), rpc.FailedPrecondition, "has deleted")
		_, err := h.audit.Call(t.Context(), h.a, "x", &payment{To: []string{"y"}})
		wantError(t, err, rpc.Unimplemented, "does not serve")
		_, err = h.total.Call(t.Context(), h.a, "x", &payment{To: []string{"y"}, Then: "revive"})
		wantError(t, err, rpc.FailedPrecondition, "is a query")
		h.wantBalances(t, h.a, []string{"x", "y", "k1"}, 0)

		h.mustPay("x", 1, "")
		h.mustPay("x", 1, "", append(many[1:], "k1")...)
		h.wantBalance(t, h.a, "x", -101)
		h.wantBalance(t, h.a, "k1", 2)
	})
}

func TestOptionalFieldMayNameNoParticipant(t *testing.T) {
	type tip struct{ To string }
	runDurable(t, func(t *testing.T, h *harness) {
		optional := entity.NewMethod[tip, int](h.kind, "Optional", entity.Participants(h.kind, "To?"))
		required := entity.NewMethod[tip, int](h.kind, "Required", entity.Participants(h.kind, "To"))
		handle := func(ctx *entity.Context, _ *Account, req *tip) (_ *int, err error) {
			if req.To != "" {
				_, err = h.add.Call(ctx, nil, req.To, new(1))
			}
			return new(0), err
		}
		h.extra = func(*node.Node) {
			optional.Handle(h.host, handle)
			required.Handle(h.host, handle)
		}
		a := h.start("a")
		for _, to := range []string{"", "y"} {
			if _, err := optional.Call(t.Context(), a, "x", &tip{to}); err != nil {
				t.Errorf("to %q: %v", to, err)
			}
		}
		h.wantBalance(t, a, "y", 1)
		_, err := required.Call(t.Context(), a, "x", &tip{})
		wantError(t, err, rpc.InvalidArgument, `the field "To" must hold`)
	})
}

func TestBadDeclarationsOfParticipants(t *testing.T) {
	durable, inMemory := entity.New[int]("d"), entity.New[int]("m", entity.InMemory())
	for i, declare := range []func(){
		func() { entity.NewMethod[payment, int](durable, "M", entity.Participants(inMemory, "To")) },
		func() { entity.NewMethod[payment, int](inMemory, "M", entity.Participants(durable, "To")) },
		func() { entity.NewMethod[payment, int](durable, "M", entity.Participants(durable, "to")) },
		func() { entity.NewMethod[payment, int](durable, "M", entity.Participants(durable, "Amount")) },
		func() { entity.NewMethod[string, int](durable, "M", entity.Participants(durable, "To")) },
		func() {
			entity.NewQuery[payment, int](durable, "M", entity.Participants(durable, "To"), entity.CachedRead())
		},
	} {
		func() {
			defer func() {
				if text := fmt.Sprint(recover()); !strings.HasPrefix(text, "entity: ") {
					t.Errorf("declaration %d: %s", i, text)
				}
			}()
			declare()
		}()
	}
}

// Such a state fits into no message between the nodes.
func TestLargeParticipant(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		x, y := ownedKey(h.a, "x"), ownedKey(h.b, "y")
		h.put(t, y, 1, &Account{Log: map[string]int{strings.Repeat("x", 5<<20): 1}})
		h.actions["count"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) { a.Balance++; return "", nil }
		h.relay("relay", y, "count")
		h.mustDo(h.a, y, "count")
		h.mustPay(x, 0, "relay", y)
		h.wantBalance(t, h.a, y, 2)
		if n := h.count("loans_failed") + metric(h.b, "_rollbacks_total"); n > 0 {
			t.Errorf("%d failures and rollbacks", n)
		}
	})
}
