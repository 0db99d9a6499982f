//go:build process && linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"time"

	"github.com/meshnode/meshnode/entity/tests/internal/bankworker/bank"
	"github.com/meshnode/meshnode/entity/tests/internal/bankworker/check"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// payers is the number of goroutines that make transfers. Each account belongs to one of them,
	// so its transfers have a defined order.
	payers   = 16
	accounts = 12 * payers
	funds    = 200 // deposited in each account
	// burst is the number of consecutive transfers between the same accounts. They are pending at
	// the same time, which tests their order.
	burst = 3
	// maxBursts limits a payer's pending bursts, so that a slow machine builds up no backlog.
	maxBursts = 3
)

func account(i int) string { return fmt.Sprintf("account-%d", i) }

// record prints a receipt. It is one write to a pipe, so a kill neither loses nor tears it.
func record(t *bank.Transfer, status check.Status) {
	_ = json.NewEncoder(os.Stdout).Encode(check.Receipt{Transfer: *t, Status: status}) // fails only if the test has exited
}

// recordOutcome prints the receipt for the outcome of a call, if it is known.
func recordOutcome(ctx context.Context, t *bank.Transfer, err error) {
	switch {
	case err == nil:
		record(t, check.Applied)
	case errors.Is(err, rpc.FailedPrecondition) && !rpc.NotExecuted(err):
		record(t, check.Refused)
	case ctx.Err() == nil:
		fmt.Fprintf(os.Stderr, "bankworker: %s: %v\n", t.ID, err)
	}
}

// deposit funds the accounts, and prints "funded".
func (w *worker) deposit(ctx context.Context) {
	var all sync.WaitGroup
	for i := range accounts {
		all.Go(func() {
			t := &bank.Transfer{ID: "deposit-" + account(i), To: account(i), Amount: funds}
			_, err := bank.Credit.Call(ctx, w.n, t.To, t, rpc.IdempotencyKey(t.ID), rpc.Timeout(time.Minute))
			recordOutcome(ctx, t, err)
		})
	}
	all.Wait()
	fmt.Println("funded")
}

// load starts transfers until working is done, and waits for their outcomes until ctx is done. One
// burst in four uses calls with idempotency keys, and the others use messages.
func (w *worker) load(ctx, working context.Context) {
	var all sync.WaitGroup
	for payer := range payers {
		all.Go(func() {
			random := rand.New(rand.NewPCG(w.seed, uint64(payer)))
			pending := make(chan struct{}, maxBursts)
			for n := 0; pause.Sleep(working, time.Duration(random.ExpFloat64()*burst*payers/w.rate*float64(time.Second))); n++ {
				from := payer + payers*random.IntN(accounts/payers)
				to, durable := (from+1+random.IntN(accounts-1))%accounts, random.IntN(4) > 0
				for i := range burst {
					t := &bank.Transfer{
						ID:   fmt.Sprintf("%d-%d-%d", w.seed, payer, n*burst+i),
						From: account(from), To: account(to), Amount: 1 + random.Int64N(funds/2),
					}
					if !durable {
						_, err := bank.Debit.Call(ctx, w.n, t.From, t, rpc.IdempotencyKey(t.ID))
						recordOutcome(ctx, t, err)
					} else if w.send(ctx, t) && i == burst-1 { // Await polls, so only some are awaited
						pending <- struct{}{}
						all.Go(func() {
							defer func() { <-pending }()
							_, err := bank.Debit.Await(ctx, w.n, t.ID)
							recordOutcome(ctx, t, err)
						})
					}
				}
			}
		})
	}
	all.Wait()
}

// send sends a message, and reports whether it was acknowledged.
func (w *worker) send(ctx context.Context, t *bank.Transfer) bool {
	if w.bug == earlyReceipt {
		record(t, check.Sent)
		pause.Sleep(ctx, bugWindow)
	}
	if _, err := bank.Debit.Send(ctx, w.n, t.From, t, rpc.IdempotencyKey(t.ID)); err != nil {
		fmt.Fprintf(os.Stderr, "bankworker: %s: %v\n", t.ID, err)
		return false
	}
	if w.bug != earlyReceipt {
		record(t, check.Sent)
	}
	return true
}
