//go:build process && linux

package bank

import (
	"testing"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

func TestRefusedTransfersChangeNothing(t *testing.T) {
	n, err := node.New(node.Config{Name: "a"})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	Serve(entity.NewHost(n, entity.WithStore(store.NewMemory())))
	if err := n.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		method   entity.Method[Account, Transfer, int64]
		transfer Transfer
		want     rpc.Code
	}{
		{Credit, Transfer{"deposit", "", "alice", 100}, rpc.OK},
		{Credit, Transfer{"negative deposit", "", "alice", -1}, rpc.InvalidArgument},
		{Credit, Transfer{"another account", "", "bob", 1}, rpc.InvalidArgument},
		{Debit, Transfer{"too much", "alice", "bob", 101}, rpc.FailedPrecondition},
		{Debit, Transfer{"negative", "alice", "bob", -1}, rpc.InvalidArgument},
		{Debit, Transfer{"to the payer", "alice", "alice", 1}, rpc.InvalidArgument},
		{Debit, Transfer{"another payer", "bob", "carol", 1}, rpc.InvalidArgument},
		{Debit, Transfer{"no payee", "alice", "", 1}, rpc.InvalidArgument}, // fails after the debit
		{Debit, Transfer{"everything", "alice", "bob", 100}, rpc.OK},
		{Debit, Transfer{"overdraft", "alice", "bob", 1}, rpc.FailedPrecondition},
	} {
		if _, err := step.method.Call(t.Context(), n, "alice", &step.transfer); rpc.CodeOf(err) != step.want {
			t.Errorf("%s: %v, want %v", step.transfer.ID, err, step.want)
		}
	}
}
