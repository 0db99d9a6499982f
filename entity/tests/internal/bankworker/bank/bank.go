//go:build process && linux

// Package bank keeps accounts as durable entities. A transfer is two transactions: the first debits
// the payer and sends a message, and the second credits the payee. The message is committed with
// the debit, so no crash loses or creates money. Between the two, the money is in neither account.
package bank

import (
	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/rpc"
)

// Transfer moves money between two accounts. Without From, it is a deposit.
type Transfer struct {
	ID     string `json:"id"`
	From   string `json:"from"`
	To     string `json:"to"`
	Amount int64  `json:"amount"`
}

// Account is the state of an account. Its key is the holder's name.
//
// Invariant: Balance is the credits in Journal minus its debits.
type Account struct {
	Balance int64 `json:"balance"`
	// Journal lets package check audit the account. Each commit writes the whole state, so a real
	// bank would send its journal elsewhere.
	Journal []Transfer `json:"journal"`
}

// Accounts is the kind. Its methods reply with the new balance.
var (
	Accounts = entity.New[Account]("account")
	Debit    = entity.NewMethod[Transfer, int64](Accounts, "Debit")  // the key is From
	Credit   = entity.NewMethod[Transfer, int64](Accounts, "Credit") // the key is To
)

// Serve registers the bank's handlers. h needs a store.
func Serve(h *entity.Host) {
	Debit.Handle(h, debit)
	Credit.Handle(h, credit)
}

func debit(ctx *entity.Context, a *Account, t *Transfer) (*int64, error) {
	if t.From != ctx.Key() || t.To == t.From || t.Amount <= 0 {
		return nil, rpc.Errorf(rpc.InvalidArgument, "invalid transfer %+v", *t)
	}
	if a.Balance < t.Amount {
		return nil, rpc.Errorf(rpc.FailedPrecondition, "insufficient funds: %s has %d", t.From, a.Balance)
	}
	a.Balance -= t.Amount
	a.Journal = append(a.Journal, *t)
	_, err := Credit.Send(ctx, nil, t.To, t)
	return &a.Balance, err // an error rolls back the debit
}

// credit must accept every transfer that debit has accepted, or the money stays in a dead letter.
func credit(ctx *entity.Context, a *Account, t *Transfer) (*int64, error) {
	if t.To != ctx.Key() || t.Amount <= 0 {
		return nil, rpc.Errorf(rpc.InvalidArgument, "invalid transfer %+v", *t)
	}
	a.Balance += t.Amount
	a.Journal = append(a.Journal, *t)
	return &a.Balance, nil
}
