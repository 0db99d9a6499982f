package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/examples/transfer/bank"
	"github.com/meshnode/meshnode/internal/pause"
	"github.com/meshnode/meshnode/rpc"
)

func account(i int) string { return fmt.Sprintf("account-%d", i) }

// open opens the accounts and waits until all are open.
func (w *bankWorker) open(ctx context.Context) error {
	for i := range w.o.accounts {
		id, err := bank.OpenAccount(ctx, w.box, account(i), w.o.opening)
		if err != nil {
			return err
		}
		if err := w.receipts.Add(bank.Receipt{Kind: bank.Opened, ID: id, From: account(i), Amount: w.o.opening}); err != nil {
			return err
		}
	}
	for i := range w.o.accounts {
		if _, err := bank.Open.Await(ctx, w.box, "open/"+account(i)); err != nil {
			return err
		}
	}
	return nil
}

// payers is the number of goroutines that make transfers. Each account belongs to one of them, so
// its transfers have a defined order.
const payers = 16

// load makes transfers until ctx is done.
func (w *bankWorker) load(ctx context.Context) {
	if w.o.rate <= 0 {
		return
	}
	var all sync.WaitGroup
	var count atomic.Uint64
	for payer := range min(payers, w.o.accounts) {
		all.Go(func() {
			random := rand.New(rand.NewPCG(w.o.seed, uint64(payer)))
			for w.pause(ctx, random) {
				m := w.choose(random, payer)
				m.ID = fmt.Sprintf("%s-%d-%06d", w.n.Name(), w.began.UnixMilli(), count.Add(1))
				if err := w.transfer(ctx, m); err != nil && ctx.Err() == nil {
					fmt.Fprintln(os.Stderr, "bankworker: a transfer was not accepted:", err)
					continue
				}
				all.Go(func() { w.await(ctx, &m) })
			}
		})
	}
	all.Wait()
}

// pause sleeps for a random interval between two transfers. It returns false if ctx is done.
func (w *bankWorker) pause(ctx context.Context, random *rand.Rand) bool {
	return pause.For(ctx, time.Duration(random.ExpFloat64()*payers/w.o.rate*float64(time.Second)))
}

// choose returns a transfer from one of the payer's accounts to any other account.
func (w *bankWorker) choose(random *rand.Rand, payer int) bank.MoveRequest {
	from := payer + payers*random.IntN((w.o.accounts-1-payer)/payers+1)
	to := (from + 1 + random.IntN(w.o.accounts-1)) % w.o.accounts
	return bank.MoveRequest{From: account(from), To: account(to), Amount: 1 + random.Int64N(w.o.opening/2)}
}

// transfer submits a transfer and records the receipt for it.
func (w *bankWorker) transfer(ctx context.Context, m bank.MoveRequest) error {
	receipt := bank.Receipt{Kind: bank.Debited, ID: m.ID, From: m.From, To: m.To, Amount: m.Amount}
	if w.o.bug == earlyReceipt {
		if err := w.receipts.Add(receipt); err != nil {
			return err
		}
		select {
		case <-time.After(lateWrite):
		case <-ctx.Done():
		}
	}
	if err := bank.Transfer(ctx, w.box, m); err != nil || w.o.bug == earlyReceipt {
		return err
	}
	return w.receipts.Add(receipt)
}

// await waits for the outcome of a transfer, and records it if the transfer was refused.
func (w *bankWorker) await(ctx context.Context, m *bank.MoveRequest) {
	_, err := bank.Debit.Await(ctx, w.box, m.ID)
	if !errors.Is(err, rpc.FailedPrecondition) {
		return
	}
	if err := w.receipts.Add(bank.Receipt{Kind: bank.Refused, ID: m.ID, From: m.From}); err != nil {
		fmt.Fprintln(os.Stderr, "bankworker: receipts:", err)
	}
}
