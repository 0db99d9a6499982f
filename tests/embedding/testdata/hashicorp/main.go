// Command app starts a node beside Consul's client and hashicorp/raft. It connects to nothing.
package main

import (
	"context"
	"fmt"
	"log"

	consul "github.com/hashicorp/consul/api"
	"github.com/hashicorp/raft"

	"github.com/meshnode/meshnode/node"
)

func main() {
	n, err := node.New(node.Config{Name: "a"})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	if err := n.Start(context.Background()); err != nil {
		log.Fatal(err)
	}
	fmt.Println("the node is ready beside", consul.HealthPassing, raft.Leader)
}
