// Command transfer moves money between accounts on three nodes, and then audits them. Read package
// bank first: it has the entities, and this file has their client.
//
//	go run ./examples/transfer
//	go run ./examples/transfer --store postgres://user@localhost/db
//
// With PostgreSQL, the accounts persist from run to run, and you can kill a run at any time: the
// next one completes its transfers. The password comes from PGPASSWORD.
package main

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/examples/transfer/bank"
	"github.com/meshnode/meshnode/examples/transfer/check"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/queue"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
	"github.com/meshnode/meshnode/store/postgres"
)

func main() {
	url := flag.String("store", "", "a postgres:// URL; the default is a store in memory")
	flag.Parse()
	if err := run(*url, os.Stdout); err != nil {
		log.Fatal(err)
	}
}

func run(url string, out io.Writer) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var s store.Store = store.NewMemory()
	if url != "" {
		db, err := postgres.Open(ctx, postgres.Config{URL: url, Schema: "transfer"})
		if err != nil {
			return err
		}
		defer db.Close()
		if err := db.Ping(ctx); err != nil {
			return err
		}
		s = db
	}

	var n *node.Node
	var seeds []string
	for _, name := range []string{"a", "b", "c"} {
		var err error
		if n, err = node.New(node.Config{Name: name, Seeds: seeds, Profile: membership.Local}); err != nil {
			return err
		}
		defer n.Close()
		bank.Serve(entity.NewHost(n, entity.WithStore(s)))
		if err := n.Start(ctx); err != nil {
			return err
		}
		seeds = append(seeds, n.Addr().String())
	}

	receipts, err := pay(ctx, n, out)
	if err != nil {
		return err
	}
	report, err := check.Audit(ctx, s, receipts)
	if err != nil {
		return err
	}
	fmt.Fprintln(out, report)
	return report.Err()
}

// pay makes transfers through c, which is any node or client, and returns the acknowledged ones.
func pay(ctx context.Context, c rpc.Caller, out io.Writer) ([]check.Receipt, error) {
	// A call with an idempotency key is applied once, however often you repeat it.
	deposit := bank.Transfer{ID: rand.Text(), To: "alice", Amount: 100}
	for range 2 {
		balance, err := bank.Credit.Call(ctx, c, deposit.To, &deposit, rpc.ID(deposit.ID))
		if err != nil {
			return nil, err
		}
		fmt.Fprintf(out, "deposit 100: alice has %d\n", *balance)
	}
	receipts := []check.Receipt{{Transfer: deposit, Status: check.Applied}}

	// Once Enqueue returns, a durable call is delivered even if this process exits. The calls to one
	// account run in order.
	q := queue.New(c)
	for _, t := range []bank.Transfer{
		{ID: rand.Text(), From: "alice", To: "bob", Amount: 70},
		{ID: rand.Text(), From: "alice", To: "carol", Amount: 5000},
		{ID: rand.Text(), From: "alice", To: "carol", Amount: 30},
	} {
		if _, err := bank.Debit.Enqueue(ctx, q, t.From, &t, rpc.ID(t.ID)); err != nil {
			return nil, err
		}
		receipts = append(receipts, check.Receipt{Transfer: t, Status: check.Enqueued})
	}

	// Any process can await a durable call by its id. A refused one becomes a dead letter.
	for _, t := range receipts[1:] {
		switch balance, err := bank.Debit.Await(ctx, q, t.ID); rpc.CodeOf(err) {
		case rpc.OK:
			fmt.Fprintf(out, "pay %s %d: alice has %d\n", t.To, t.Amount, *balance)
		case rpc.FailedPrecondition:
			fmt.Fprintf(out, "pay %s %d: %v\n", t.To, t.Amount, err)
		default:
			return nil, err
		}
	}
	return receipts, nil
}
