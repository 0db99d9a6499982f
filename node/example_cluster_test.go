package node_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

// greet is served by all nodes of these examples.
var greet = rpc.NewMethod[string, string]("greeter.Greet", rpc.Idempotent())

// start starts a node that serves greet.
func start(cfg node.Config) *node.Node {
	cfg.Cluster, cfg.Profile = "example-cluster", membership.Local
	n, err := node.New(cfg)
	if err != nil {
		log.Fatal(err)
	}
	greet.Handle(n, func(_ context.Context, name *string) (*string, error) {
		text := "hello " + *name + ", this is " + n.Name()
		return &text, nil
	})
	startCtx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := n.Start(startCtx); err != nil {
		log.Fatal(err)
	}
	return n
}

// A node without seeds is a cluster of its own. It owns all keys, and serves its own calls.
func ExampleNew() {
	ctx := context.Background()
	n, err := node.New(node.Config{Name: "a"})
	if err != nil {
		log.Fatal(err)
	}
	double := rpc.NewMethod[int, int]("math.Double")
	double.Handle(n, func(_ context.Context, number *int) (*int, error) {
		result := 2 * *number
		return &result, nil
	})
	startCtx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := n.Start(startCtx); err != nil {
		log.Fatal(err)
	}
	defer n.Stop(ctx)

	number := 21
	result, err := double.Call(ctx, n, &number, rpc.Key("alice"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(*result)
	// Output: 42
}

// Three nodes in one process. All have the same seed. Each key has one owner, and every node knows
// which.
func ExampleConfig() {
	ctx := context.Background()
	a := start(node.Config{Name: "a"})
	defer a.Close()
	seeds := []string{a.Addr().String()}
	b := start(node.Config{Name: "b", Seeds: seeds, Join: node.Join{MinMembers: 2}})
	defer b.Close()
	c := start(node.Config{Name: "c", Seeds: seeds, Join: node.Join{MinMembers: 3}})
	defer c.Close()

	for _, name := range []string{"alice", "bob", "erin"} {
		reply, err := greet.Call(ctx, c, &name, rpc.Key(name))
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(*reply)
	}
	// Output:
	// hello alice, this is c
	// hello bob, this is a
	// hello erin, this is b
}

// A client calls the cluster without joining it. It needs the address of only one node.
func ExampleDial() {
	ctx := context.Background()
	a := start(node.Config{Name: "a"})
	defer a.Close()
	b := start(node.Config{Name: "b", Seeds: []string{a.Addr().String()}, Join: node.Join{MinMembers: 2}})
	defer b.Close()

	client, err := client.Dial(ctx, b.Addr().String(), client.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	name := "alice"
	reply, err := greet.Call(ctx, client, &name, rpc.Key(name)) // reaches the owner, although the client dialed node b
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(*reply)
	// Output: hello alice, this is a
}

// The table says who owns a key, and who follows if the owner fails.
func ExampleNode_ClusterTable() {
	a := start(node.Config{Name: "a"})
	defer a.Close()
	b := start(node.Config{Name: "b", Seeds: []string{a.Addr().String()}, Join: node.Join{MinMembers: 2}})
	defer b.Close()

	table := b.ClusterTable()
	partition, owner := table.Lookup("erin")
	fmt.Println("owner:", owner)
	fmt.Println("in order:", table.Owners(partition, 2, nil))
	// Output:
	// owner: b
	// in order: [b a]
}

// An observer makes calls, but owns no keys. Gateways and load generators are observers.
func ExampleConfig_observer() {
	a := start(node.Config{Name: "a"})
	defer a.Close()
	gateway := start(node.Config{Name: "gateway", Seeds: []string{a.Addr().String()}, Observer: true})
	defer gateway.Close()

	name := "alice"
	reply, err := greet.Call(context.Background(), gateway, &name, rpc.Key(name))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(*reply)
	fmt.Println("members:", gateway.Members().Names())
	fmt.Println("owns keys:", gateway.ClusterTable().Has("gateway"))
	// Output:
	// hello alice, this is a
	// members: [a gateway]
	// owns keys: false
}
