//go:build process && linux

package check

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/tests/internal/bankworker/bank"
	"github.com/meshnode/meshnode/rpc"
)

var (
	deposit = bank.Transfer{ID: "deposit", To: "alice", Amount: 100}
	first   = bank.Transfer{ID: "first", From: "alice", To: "bob", Amount: 10}
	tooMuch = bank.Transfer{ID: "too much", From: "alice", To: "bob", Amount: 900}
	second  = bank.Transfer{ID: "second", From: "alice", To: "bob", Amount: 5}
)

// books is the input of an audit.
type books struct {
	alice, bob []bank.Transfer
	surplus    int64 // in bob's balance
	dead       []string
	receipts   []Receipt
}

func commit(t *testing.T, s store.Store, txn store.Txn) {
	t.Helper()
	if outcomes, err := s.Commit(t.Context(), []store.Txn{txn}); err != nil || outcomes[0].Err != nil {
		t.Fatal(outcomes, err)
	}
}

func send(t *testing.T, s store.Store, id string) {
	t.Helper()
	commit(t, s, store.Txn{Send: []store.Message{{ID: id, Target: store.EntityID{Kind: "account", Key: "alice"}, Method: bank.Debit.Name()}}})
}

// save writes the books to a new store.
func (b *books) save(t *testing.T) store.Store {
	t.Helper()
	s := store.NewMemory()
	for name, a := range map[string]bank.Account{"alice": {Journal: b.alice}, "bob": {Balance: b.surplus, Journal: b.bob}} {
		for _, e := range a.Journal {
			if e.From == name {
				a.Balance -= e.Amount
			} else {
				a.Balance += e.Amount
			}
		}
		state, err := rpc.Encode(nil, &a)
		if err != nil {
			t.Fatal(err)
		}
		commit(t, s, store.Txn{Changes: []store.Change{{Entity: store.EntityID{Kind: "account", Key: name}, Op: store.Put, State: state}}})
	}
	for _, id := range b.dead {
		send(t, s, id)
		values, err := s.Load(t.Context(), []store.Read{{Type: store.ReadMessage, ID: id}})
		if err != nil {
			t.Fatal(err)
		}
		commit(t, s, store.Txn{Updates: []store.Update{{Target: values[0].Message.Target, ID: id, Seq: values[0].Message.Seq, From: store.Pending, To: store.Dead}}})
	}
	return s
}

func TestAuditFindsPlantedFaults(t *testing.T) {
	type faults = map[Fault]int
	for name, test := range map[string]struct {
		plant func(b *books)
		want  faults
	}{
		"no fault":             {func(*books) {}, nil},
		"no receipts":          {func(b *books) { b.receipts = nil }, nil},
		"lost transfer":        {func(b *books) { b.alice, b.bob = b.alice[:2], b.bob[:1] }, faults{Lost: 1}},
		"lost credit":          {func(b *books) { b.bob = b.bob[:1] }, faults{Lost: 1, WrongSum: 1}},
		"lost debit":           {func(b *books) { b.alice = b.alice[:2] }, faults{Lost: 1, Mismatch: 1, WrongSum: 1}},
		"lost deposit":         {func(b *books) { b.alice = b.alice[1:] }, faults{Lost: 1}},
		"lost dead letter":     {func(b *books) { b.dead = nil }, faults{Lost: 1}},
		"doubled transfer":     {func(b *books) { b.alice, b.bob = append(b.alice, first), append(b.bob, first) }, faults{Doubled: 2}},
		"doubled credit":       {func(b *books) { b.bob = append(b.bob, first) }, faults{Doubled: 1, WrongSum: 1}},
		"doubled deposit":      {func(b *books) { b.alice = append(b.alice, deposit) }, faults{Doubled: 1, WrongSum: 1}},
		"reordered transfers":  {func(b *books) { slices.Reverse(b.alice[1:]); slices.Reverse(b.bob) }, faults{Reordered: 1}},
		"reordered credits":    {func(b *books) { slices.Reverse(b.bob) }, faults{Reordered: 1}},
		"applied dead letter":  {func(b *books) { b.dead = append(b.dead, first.ID) }, faults{Unwanted: 1}},
		"applied and refused":  {func(b *books) { b.receipts[1].Status = Refused }, faults{Unwanted: 1}},
		"reply without effect": {func(b *books) { b.receipts[2].Status = Applied }, faults{Lost: 1}},
		"wrong amount":         {func(b *books) { b.receipts[1].Amount++ }, faults{Mismatch: 1}},
		"wrong credit":         {func(b *books) { b.bob[0].Amount++ }, faults{Mismatch: 1, WrongSum: 1}},
		"wrong account":        {func(b *books) { b.alice[1].To, b.bob[0].To, b.receipts[1].To = "eve", "eve", "eve" }, faults{Mismatch: 1}},
		"wrong balance":        {func(b *books) { b.surplus = 1 }, faults{Mismatch: 1, WrongSum: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			b := &books{
				alice: []bank.Transfer{deposit, first, second}, bob: []bank.Transfer{first, second}, dead: []string{tooMuch.ID},
				receipts: []Receipt{{deposit, Applied}, {first, Sent}, {tooMuch, Sent}, {second, Sent}, {tooMuch, Refused}},
			}
			test.plant(b)
			report, err := Audit(t.Context(), b.save(t), b.receipts)
			if err != nil {
				t.Fatal(err)
			}
			got := faults{}
			for f, list := range report.Faults {
				got[f] = len(list)
			}
			if !maps.Equal(got, test.want) || (report.Err() == nil) != (test.want == nil) {
				t.Errorf("%v\n%v\nwant %v", report, report.Err(), test.want)
			}
		})
	}
}

func TestAuditFailsWhileMessagesArePending(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := store.NewMemory()
		send(t, s, first.ID)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if report, err := Audit(ctx, s); !errors.Is(err, context.DeadlineExceeded) {
			t.Error(report, err)
		}
	})
}
