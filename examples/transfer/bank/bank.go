// Package bank stores accounts on the mesh. An account lives on the node that owns its name. A
// transfer is two durable calls: the first debits the payer and, in the same transaction, enqueues
// the second, which credits the receiver. No crash can lose or create money, but between the two
// calls the money is in neither account.
//
// Every account has a journal of its changes, stored with its balance. Command check uses the
// journals to verify the accounts.
//
// All functions are safe for concurrent use.
package bank

import (
	"context"
	"fmt"
	"strings"

	"github.com/meshnode/meshnode/outbox"
	"github.com/meshnode/meshnode/rpc"
)

type (
	// OpenRequest opens an account with an initial amount.
	OpenRequest struct {
		Account string `json:"account"`
		Amount  int64  `json:"amount"`
	}
	// MoveRequest moves money from one account to another. ID identifies the transfer.
	MoveRequest struct {
		ID     string `json:"id"`
		From   string `json:"from"`
		To     string `json:"to"`
		Amount int64  `json:"amount"`
	}
	// BalanceRequest asks for the balance of an account.
	BalanceRequest struct {
		Account string `json:"account"`
	}
	// BalanceReply is the balance of an account after the call.
	BalanceReply struct {
		Balance int64 `json:"balance"`
	}
)

// The methods. The key of Open, Debit and Balance is the account, and that of Credit is the
// receiver. Call Debit and Credit only as durable calls.
var (
	Open    = rpc.NewMethod[OpenRequest, BalanceReply]("bank.Open")
	Debit   = rpc.NewMethod[MoveRequest, BalanceReply]("bank.Debit")
	Credit  = rpc.NewMethod[MoveRequest, BalanceReply]("bank.Credit")
	Balance = rpc.NewMethod[BalanceRequest, BalanceReply]("bank.Balance", rpc.Idempotent())
)

// OpenAccount enqueues a durable call that opens an account, and returns the ID of the call. The
// account is opened once, however often this is called.
func OpenAccount(ctx context.Context, q rpc.Queue, account string, amount int64) (id string, err error) {
	return Open.Enqueue(ctx, q, &OpenRequest{Account: account, Amount: amount}, rpc.Key(account), rpc.ID("open/"+account))
}

// Transfer enqueues a transfer. Once it returns nil, the transfer will be either applied or
// permanently refused. Use Debit.Await to get the result.
func Transfer(ctx context.Context, q rpc.Queue, m MoveRequest) error {
	_, err := Debit.Enqueue(ctx, q, &m, rpc.Key(m.From), rpc.ID(m.ID))
	return err
}

// Serve registers the bank's handlers.
func Serve(box *outbox.Box, r rpc.Registrar) {
	outbox.Handle(box, r, Open, open)
	outbox.Handle(box, r, Debit, debit)
	outbox.Handle(box, r, Credit, credit)
	outbox.Handle(box, r, Balance, balance)
}

// open is itself idempotent, because the call may be enqueued again after the outbox's
// deduplication record has expired.
func open(_ context.Context, tx *outbox.Tx, req *OpenRequest) (*BalanceReply, error) {
	if req.Account == "" || strings.ContainsRune(req.Account, 0) || req.Amount < 0 {
		return nil, rpc.Errorf(rpc.InvalidArgument, "the account %q cannot be opened with %d", req.Account, req.Amount)
	}
	a, err := load(tx, req.Account)
	if err != nil {
		return nil, err
	}
	if !a.Opened {
		a.Opened = true
		err = a.book(tx, Entry{Kind: Opened, ID: "open/" + req.Account, Amount: req.Amount})
	}
	return &BalanceReply{Balance: a.Balance}, err
}

// debit withdraws the amount and enqueues the credit in one transaction. A refusal is permanent.
func debit(ctx context.Context, tx *outbox.Tx, req *MoveRequest) (*BalanceReply, error) {
	if req.ID == "" || req.Amount <= 0 || req.From == req.To || req.To == "" || strings.ContainsRune(req.To, 0) {
		return nil, rpc.Errorf(rpc.InvalidArgument, "%d cannot be moved from %q to %q", req.Amount, req.From, req.To)
	}
	a, err := load(tx, req.From)
	switch {
	case err != nil:
		return nil, err
	case !a.Opened:
		return nil, rpc.Errorf(rpc.NotFound, "no account %s", req.From)
	case a.Balance < req.Amount:
		return nil, rpc.Errorf(rpc.FailedPrecondition, "insufficient funds: %s has %d", req.From, a.Balance)
	}
	if err := a.book(tx, Entry{Kind: Debited, ID: req.ID, Peer: req.To, Amount: -req.Amount}); err != nil {
		return nil, err
	}
	if _, err := Credit.Enqueue(ctx, tx, req, rpc.Key(req.To), rpc.ID(CreditID(req.ID))); err != nil {
		return nil, err
	}
	return &BalanceReply{Balance: a.Balance}, nil
}

// CreditID returns the ID of the durable call that credits a transfer's receiver.
func CreditID(transfer string) string { return transfer + "/credit" }

// credit never refuses, because the payer has already been debited. It also credits accounts that
// have not been opened yet.
func credit(_ context.Context, tx *outbox.Tx, req *MoveRequest) (*BalanceReply, error) {
	a, err := load(tx, req.To)
	if err != nil {
		return nil, err
	}
	if err := a.book(tx, Entry{Kind: Credited, ID: req.ID, Peer: req.From, Amount: req.Amount}); err != nil {
		return nil, err
	}
	return &BalanceReply{Balance: a.Balance}, nil
}

func balance(_ context.Context, tx *outbox.Tx, req *BalanceRequest) (*BalanceReply, error) {
	a, err := load(tx, req.Account)
	if err != nil {
		return nil, err
	}
	if !a.Opened {
		return nil, rpc.Errorf(rpc.NotFound, "no account %s", req.Account)
	}
	return &BalanceReply{Balance: a.Balance}, nil
}

// String describes the transfer.
func (m *MoveRequest) String() string { return fmt.Sprintf("%s → %s %d", m.From, m.To, m.Amount) }
