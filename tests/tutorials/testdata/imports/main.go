// This program is written for release 0.5. With its package storage, it imports each public package that 0.6 has moved.
package main

import (
	"fmt"

	"example.com/app/storage"
	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/certs"
	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/node"
	metrics "github.com/meshnode/meshnode/prom"
	"github.com/meshnode/meshnode/queue"
	"github.com/meshnode/meshnode/telemetry"
	"github.com/meshnode/meshnode/workflow"
)

func main() {
	fmt.Println(admin.AllKinds, certs.NewAuthority, entity.New[int]("counter"), node.New, metrics.Add)
	fmt.Println(queue.New, telemetry.New, workflow.New[int, int]("order"), storage.Stores)
}
