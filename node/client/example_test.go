package client_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

// A client dials any node, and calls the owner of a key. The node normally runs in another process.
func Example() {
	hello := rpc.NewMethod[string, string]("greeter.Hello", rpc.Idempotent())
	n, err := node.New(node.Config{Name: "a"})
	if err != nil {
		log.Fatal(err)
	}
	hello.Handle(n, func(_ context.Context, name *string) (*string, error) {
		return new("hello " + *name), nil
	})
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := n.Start(ctx); err != nil {
		log.Fatal(err)
	}
	defer n.Stop(context.Background())

	c, err := client.Dial(ctx, n.Addr().String(), client.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	reply, err := hello.Call(ctx, c, new("Alice"), rpc.Key("alice"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(*reply)
	// Output: hello Alice
}
