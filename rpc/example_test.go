package rpc_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

type (
	BalanceRequest struct{ Account string }
	BalanceReply   struct{ Cents int64 }
)

// Balance is declared once, and used by callers and handlers alike.
var Balance = rpc.NewMethod[BalanceRequest, BalanceReply]("bank.Balance", rpc.Idempotent())

// start starts a node. Without seeds, it is a cluster of its own.
func start(cfg node.Config, serve func(n *node.Node)) *node.Node {
	cfg.Cluster = "example-rpc"
	n, err := node.New(cfg)
	if err != nil {
		log.Fatal(err)
	}
	serve(n)
	startCtx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := n.Start(startCtx); err != nil {
		log.Fatal(err)
	}
	return n
}

// A method is a value. The node that owns the key runs the handler.
func Example() {
	ctx := context.Background()
	n := start(node.Config{Name: "a"}, func(n *node.Node) {
		Balance.Handle(n, func(_ context.Context, req *BalanceRequest) (*BalanceReply, error) {
			if req.Account != "alice" {
				return nil, rpc.Errorf(rpc.NotFound, "no account %q", req.Account)
			}
			return &BalanceReply{Cents: 1250}, nil
		})
	})
	defer n.Close()

	reply, err := Balance.Call(ctx, n, &BalanceRequest{Account: "alice"}, rpc.Key("alice"))
	fmt.Println(reply.Cents, err)
	_, err = Balance.Call(ctx, n, &BalanceRequest{Account: "carol"}, rpc.Key("carol"))
	fmt.Println(err)
	// Output:
	// 1250 <nil>
	// NotFound: no account "carol"
}

// Gather asks all nodes at once. The results are in the order of the nodes' names.
func ExampleMethod_Gather() {
	ctx := context.Background()
	load := rpc.NewMethod[struct{}, string]("stats.Load")
	serve := func(n *node.Node) {
		load.Handle(n, func(context.Context, *struct{}) (*string, error) {
			text := "load of " + n.Name()
			return &text, nil
		})
	}
	a := start(node.Config{Name: "a"}, serve)
	defer a.Close()
	b := start(node.Config{Name: "b", Seeds: []string{a.Addr().String()}, Join: node.Join{MinMembers: 2}}, serve)
	defer b.Close()

	results, err := load.Gather(ctx, b, nil)
	if err != nil {
		log.Fatal(err)
	}
	for _, r := range results {
		fmt.Println(r.Peer, *r.Reply, r.Err)
	}
	// Output:
	// a load of a <nil>
	// b load of b <nil>
}

// The owner of a key and the node after it hold two copies of a value. Gather asks both of them.
func ExampleOwners() {
	ctx := context.Background()
	read := rpc.NewMethod[string, string]("store.Read")
	serve := func(n *node.Node) {
		read.Handle(n, func(_ context.Context, key *string) (*string, error) {
			value := "value of " + *key
			return &value, nil
		})
	}
	a := start(node.Config{Name: "a"}, serve)
	defer a.Close()
	b := start(node.Config{Name: "b", Seeds: []string{a.Addr().String()}, Join: node.Join{MinMembers: 2}}, serve)
	defer b.Close()

	key := "erin"
	results, err := read.Gather(ctx, b, &key, rpc.Owners(key, 2))
	if err != nil {
		log.Fatal(err)
	}
	for _, r := range results {
		fmt.Println(r.Peer, *r.Reply)
	}
	// Output:
	// b value of erin
	// a value of erin
}

// A stream carries many messages in both directions. This one answers each number with the sum so
// far.
func ExampleStream() {
	ctx := context.Background()
	sums := rpc.NewStream[int, int]("math.Sums")
	n := start(node.Config{Name: "a"}, func(n *node.Node) {
		sums.Handle(n, func(_ context.Context, s *rpc.ServerStream[int, int]) error {
			sum := 0
			for number, err := range s.All() {
				if err != nil {
					return err
				}
				sum += *number
				if err := s.Send(&sum); err != nil {
					return err
				}
			}
			return nil
		})
	})
	defer n.Close()

	s, err := sums.Open(ctx, n, rpc.Key("alice"))
	if err != nil {
		log.Fatal(err)
	}
	defer s.Close()
	for _, number := range []int{5, 10, 20} {
		if err := s.Send(&number); err != nil {
			log.Fatal(err)
		}
		sum, err := s.Recv()
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(*sum)
	}
	_ = s.CloseSend()
	_, err = s.Recv()
	fmt.Println(err == io.EOF)
	// Output:
	// 5
	// 15
	// 35
	// true
}

// A call that fails is made again if its policy allows it. The handler of this one fails twice.
func ExampleCallPolicy() {
	ctx := context.Background()
	policy := rpc.CallPolicy{Retries: 2, Backoff: time.Millisecond, Timeout: 10 * time.Second}
	load := rpc.NewMethod[string, string]("shard.Load", rpc.Idempotent(), rpc.MethodPolicy(policy))
	var attempts atomic.Int32
	n := start(node.Config{Name: "a"}, func(n *node.Node) {
		load.Handle(n, func(_ context.Context, shard *string) (*string, error) {
			if attempts.Add(1) < 3 {
				return nil, rpc.Errorf(rpc.Unavailable, "%s is not in memory yet", *shard)
			}
			return shard, nil
		})
	})
	defer n.Close()

	shard := "shard-7"
	reply, err := load.Call(ctx, n, &shard)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(*reply, "after", attempts.Load(), "attempts")
	// Output: shard-7 after 3 attempts
}

// A call that takes long is sent a second time, to another node. The first answer counts. Here, the
// first node that is asked does not answer at all.
func ExampleCallPolicy_hedge() {
	ctx := context.Background()
	find := rpc.NewMethod[string, string]("index.Find", rpc.Idempotent(), rpc.MethodPolicy(rpc.CallPolicy{Hedge: 5 * time.Millisecond}))
	var asked atomic.Int32
	serve := func(n *node.Node) {
		find.Handle(n, func(ctx context.Context, word *string) (*string, error) {
			if asked.Add(1) == 1 {
				<-ctx.Done() // the caller cancels what it no longer needs
				return nil, ctx.Err()
			}
			page := "page 12 has " + *word
			return &page, nil
		})
	}
	a := start(node.Config{Name: "a"}, serve)
	defer a.Close()
	b := start(node.Config{Name: "b", Seeds: []string{a.Addr().String()}, Join: node.Join{MinMembers: 2}}, serve)
	defer b.Close()

	word := "gossip"
	page, err := find.Call(ctx, b, &word, rpc.Any(rpc.RoundRobin))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(*page)
	// Output: page 12 has gossip
}
