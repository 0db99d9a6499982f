package durable_test

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/durable"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/outbox"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

const (
	patience   = 20 * time.Second
	partitions = 64
)

func TestMain(m *testing.M) { os.Exit(testkit.Run(m, patience)) }

// Account is the state of the tests' entities.
type Account struct{ Balance int }

var (
	accounts = entity.New[Account]("account")
	deposit  = entity.NewMethod[int, int](accounts, "Deposit")
	end      = entity.NewMethod[int, int](accounts, "End")
)

// open starts a node with the entities of a directory. serve registers further methods.
func open(t *testing.T, dir string, serve ...func(*node.Node, *outbox.Box)) (*node.Node, *outbox.Box) {
	t.Helper()
	n, err := node.New(node.Config{
		Name: "a", Cluster: "durable-entities", Profile: membership.Local, Table: router.Params{Partitions: partitions},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.Close)
	box, err := outbox.Open(dir, outbox.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = box.Close() })
	durable.Handle(box, n, deposit, func(_ *durable.Context, a *Account, amount *int) (*int, error) {
		a.Balance += *amount
		if a.Balance < 0 {
			return nil, errors.New("no credit")
		}
		return &a.Balance, nil
	})
	durable.Handle(box, n, end, func(ctx *durable.Context, a *Account, _ *int) (*int, error) {
		ctx.Forget()
		return &a.Balance, nil
	})
	for _, more := range serve {
		more(n, box)
	}
	if err := box.Start(n); err != nil {
		t.Fatal(err)
	}
	if err := n.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, patience, "the box holds the partitions", func() bool { return box.Status().Holds >= partitions })
	return n, box
}

// Entities outlive their process, and a call with an ID counts once.
func TestEntitiesAreOnTheDisk(t *testing.T) {
	dir := t.TempDir()
	n, box := open(t, dir)
	five, much := 5, -100
	for range 2 {
		id, err := deposit.Enqueue(t.Context(), box, "alice", &five, outbox.ID("order-17"))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := deposit.Await(t.Context(), box, id); err != nil || *got != 5 {
			t.Errorf("%v, %v", got, err)
		}
	}
	if _, err := deposit.Call(t.Context(), n, "alice", &much); err == nil || rpc.CodeOf(err) != rpc.Internal {
		t.Errorf("no credit: %v", err)
	}
	n.Close()
	if err := box.Close(); err != nil {
		t.Fatal(err)
	}
	n, _ = open(t, dir)
	for key, want := range map[string]int{"alice": 10, "": 5} {
		if got, err := deposit.Call(t.Context(), n, key, &five); err != nil || *got != want {
			t.Errorf("%q: %v, %v; want %d", key, got, err, want)
		}
		if got, err := end.Call(t.Context(), n, key, nil); err != nil || *got != want {
			t.Errorf("%q: %v, %v; want %d", key, got, err, want)
		}
		if got, err := deposit.Call(t.Context(), n, key, &five); err != nil || *got != 5 {
			t.Errorf("%q begins with %v, %v", key, got, err)
		}
	}
}

// Other is another type for the same entities.
type Other struct{ Balance string }

// A handler knows its key, and can store more in the transaction. A state that does not fit the
// type is an error, and stays as it is.
func TestStateOfAnotherType(t *testing.T) {
	rename := entity.NewMethod[string, string](entity.New[Other]("account"), "Rename")
	n, _ := open(t, t.TempDir(), func(n *node.Node, box *outbox.Box) {
		durable.Handle(box, n, rename, func(ctx *durable.Context, _ *Other, to *string) (*string, error) {
			names := ctx.Tx().Bucket("names")
			old := string(names.Get([]byte(ctx.Key())))
			return &old, names.Put([]byte(ctx.Key()), []byte(*to))
		})
	})
	five, names := 5, []string{"Bob", "Rob"}
	for i, want := range []string{"", "Bob"} {
		if got, err := deposit.Call(t.Context(), n, "alice", &five); err != nil || *got != 5*(i+1) {
			t.Errorf("%v, %v; want %d", got, err, 5*(i+1))
		}
		if _, err := rename.Call(t.Context(), n, "alice", &names[i]); rpc.CodeOf(err) != rpc.Internal || !strings.Contains(err.Error(), "does not fit its type") {
			t.Errorf("another type: %v", err)
		}
		if got, err := rename.Call(t.Context(), n, "bob", &names[i]); err != nil || *got != want {
			t.Errorf("%v, %v; want %q", got, err, want)
		}
	}
}
