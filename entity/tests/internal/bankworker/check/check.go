//go:build process && linux

// Package check audits the accounts of package bank. It compares their journals with each other,
// with the dead letters, and with the receipts of the clients. It never reads the records by which
// meshnode deduplicates calls, so it does not rely on the mechanism that it checks.
package check

import (
	"context"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/tests/internal/bankworker/bank"
	"github.com/meshnode/meshnode/rpc"
)

// Receipt records the answer that a client got for a transfer. The id of the transfer's
// message, if it has one, must be the transfer's.
type Receipt struct {
	bank.Transfer
	Status Status `json:"status"`
}

// Status is an answer to a client.
type Status string

// The statuses.
const (
	Sent    Status = "sent"    // it must be applied once, or be a dead letter
	Applied Status = "applied" // it must be applied once
	Refused Status = "refused" // it must not be applied
)

// Audit waits until no message is pending, and then checks the accounts in s. The clients must have
// stopped. Each list has the receipts of one client, in order. Transfers without a receipt are no
// fault, because a client may be killed before it records one.
func Audit(ctx context.Context, s store.Store, clients ...[]Receipt) (*Report, error) {
	if err := awaitDelivery(ctx, s); err != nil {
		return nil, err
	}
	accounts, err := readAccounts(ctx, s)
	if err != nil {
		return nil, err
	}
	dead, err := readDeadLetters(ctx, s)
	if err != nil {
		return nil, err
	}
	return verify(accounts, dead, clients), nil
}

func awaitDelivery(ctx context.Context, s store.Store) error {
	for {
		pending, err := s.Messages(ctx, store.MessageQuery{Status: store.Pending, Limit: 1})
		if err != nil || len(pending) == 0 {
			return err
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
			m := pending[0]
			return fmt.Errorf("%s of %s is still pending after %d attempts (%s): %w", m.Method, m.Target.Key, m.Attempts, m.Error, ctx.Err())
		}
	}
}

const pageSize = 100

func readAccounts(ctx context.Context, s store.Store) (map[string]*bank.Account, error) {
	accounts := map[string]*bank.Account{}
	for query := (store.ScanQuery{Kind: bank.Accounts.Name(), Limit: pageSize}); ; {
		page, err := s.Scan(ctx, query)
		if err != nil || len(page) == 0 {
			return accounts, err
		}
		for _, record := range page {
			values, err := s.Load(ctx, []store.Read{{Entity: record.Entity}})
			if err != nil {
				return nil, err
			}
			a := new(bank.Account)
			if err := rpc.Decode(values[0].Record.State, a); err != nil {
				return nil, fmt.Errorf("account %s: %w", record.Entity.Key, err)
			}
			accounts[record.Entity.Key], query.From = a, record.Entity.Key+"\x00"
		}
	}
}

// readDeadLetters returns the ids of the dead letters.
func readDeadLetters(ctx context.Context, s store.Store) (map[string]bool, error) {
	dead := map[string]bool{}
	for query := (store.MessageQuery{Status: store.Dead, Limit: pageSize}); ; {
		page, err := s.Messages(ctx, query)
		if err != nil || len(page) == 0 {
			return dead, err
		}
		for i := range page {
			dead[page[i].ID], query.After = true, page[i].Seq
		}
	}
}
