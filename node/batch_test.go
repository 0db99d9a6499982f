package node_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

func TestPanicsOfABatch(t *testing.T) {
	t.Parallel()
	n, err := node.New(node.Config{Name: "a"})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	declare := func(side string) rpc.BatchMethod[string, int] {
		return rpc.NewBatchMethod[string, int]("words.Count", func(word *string) string {
			if *word == side {
				panic("no key")
			}
			return *word
		})
	}
	declare("server").Handle(n, func(_ context.Context, items []rpc.Item[string]) []rpc.Result[int] {
		if items[0].Key == "handler" {
			panic("no results")
		}
		return make([]rpc.Result[int], len(items))
	})
	if err := n.Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	results := declare("caller").Call(t.Context(), n, []string{"caller", "good", "server"})
	for _, i := range []int{0, 2} {
		if err := results[i].Err; !errors.Is(err, rpc.Internal) || !rpc.NotExecuted(err) {
			t.Errorf("item %d: %v", i, err)
		}
	}
	if good := results[1]; good.Err != nil || *good.Reply != 0 {
		t.Errorf("the good item: %+v", good)
	}
	for _, r := range declare("caller").Call(t.Context(), n, []string{"handler", "good"}) {
		if !errors.Is(r.Err, rpc.Internal) || rpc.NotExecuted(r.Err) {
			t.Errorf("after the handler's panic: %v", r.Err)
		}
	}
	if panics := n.Stats()["panics"]; panics != 3 {
		t.Errorf("%d panics", panics)
	}
}

func TestBatchMethodRefusesOptionsForSingleCalls(t *testing.T) {
	t.Parallel()
	for _, option := range []rpc.MethodOption{
		rpc.Inline(), rpc.MessageRetries(2, 1), rpc.MethodPolicy(rpc.CallPolicy{Hedge: 1}), rpc.MethodPolicy(rpc.CallPolicy{Spill: 2}),
	} {
		func() {
			defer func() {
				if refusal, _ := recover().(string); !strings.Contains(refusal, "does not apply to a batch method") {
					t.Errorf("got %q", refusal)
				}
			}()
			rpc.NewBatchMethod[string, int]("words.Count", func(word *string) string { return *word }, rpc.Idempotent(), option)
		}()
	}
}
