package main

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/meshnode/meshnode/examples/transfer/bank"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/outbox"
	"github.com/meshnode/meshnode/router"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// runBank runs a node that keeps two accounts in a directory and makes a transfer. It returns the open
// box of the node.
func runBank(t *testing.T, dir string) *outbox.Box {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	n, err := node.New(node.Config{Name: "a", Table: router.Params{Partitions: 64}})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	box, err := outbox.Open(dir, outbox.Config{})
	if err != nil {
		t.Fatal(err)
	}
	bank.Serve(box, n)
	if err := errors.Join(box.Start(n), n.Start(ctx)); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"alice", "bob"} {
		if _, err := bank.OpenAccount(ctx, box, name, 50); err != nil {
			t.Fatal(err)
		}
	}
	if err := bank.Transfer(ctx, box, bank.MoveRequest{ID: "1", From: "alice", To: "bob", Amount: 20}); err != nil {
		t.Fatal(err)
	}
	for _, err := bank.Credit.Await(ctx, box, bank.CreditID("1")); err != nil; _, err = bank.Credit.Await(ctx, box, bank.CreditID("1")) {
		if ctx.Err() != nil {
			t.Fatal(err)
		}
	}
	return box
}

// TestRead checks that the state of a node can be read from its directory, but not while the node
// uses it.
func TestRead(t *testing.T) {
	dir := t.TempDir()
	if _, err := readAll([]string{dir}); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("nothing there: %v", err)
	}
	box := runBank(t, filepath.Join(dir, "a"))
	receipts, err := bank.OpenReceipts(filepath.Join(dir, "a.receipts"))
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(receipts.Add(bank.Receipt{Kind: bank.Debited, ID: "1", From: "alice", To: "bob", Amount: 20}), receipts.Close()); err != nil {
		t.Fatal(err)
	}
	if _, err := readAll([]string{dir}); !errors.Is(err, outbox.ErrInUse) {
		t.Errorf("in use: %v", err)
	}
	if err := box.Close(); err != nil {
		t.Fatal(err)
	}
	for range 2 { // twice, because reading must change nothing
		b, err := readAll([]string{dir})
		if err != nil {
			t.Fatal(err)
		}
		r := verify(b)
		if !r.OK || r.Nodes != 1 || r.Accounts != 2 || r.Sum != 100 || r.Applied != 1 {
			t.Errorf("%+v", r)
		}
		if got := b.accounts["bob"].Balance; got != 70 {
			t.Errorf("bob has %d", got)
		}
	}
	if b, err := readAll([]string{filepath.Join(dir, "a")}); err != nil || verify(b).Sum != 100 {
		t.Errorf("the node's own directory: %+v, %v", b, err)
	}
}
