package workflow_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/workflow"
	"github.com/meshnode/meshnode/node"
)

// A checkout retries its payment, and then waits up to three days for an approval.
func Example() {
	checkout := workflow.New[string, string]("checkout")

	n, err := node.New(node.Config{Name: "a", Cluster: "example-workflow"})
	if err != nil {
		log.Fatal(err)
	}
	host := entity.NewHost(n, entity.WithStore(store.NewMemory())) // in production, builtin.Open
	checkout.Handle(host, func(run *workflow.Run, item string) (string, error) {
		charge, err := workflow.Step(run, "charge", func(ctx *workflow.Attempt) (string, error) {
			if fmt.Println("attempt", ctx.Number); ctx.Number == 1 {
				return "", errors.New("the bank is down")
			}
			return "paid for " + item, nil // a real payment takes ctx.ID as its idempotency key
		})
		if err != nil {
			return "", err
		}
		approver, ok, err := workflow.Signal[string](run, "approved", workflow.Timeout(72*time.Hour))
		if !ok {
			return "not approved", err
		}
		return charge + ", approved by " + approver, nil
	})

	ctx := context.Background()
	startCtx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := n.Start(startCtx); err != nil {
		log.Fatal(err)
	}
	if err := checkout.Start(ctx, n, "order-7", "tea"); err != nil {
		log.Fatal(err)
	}
	if err := checkout.Signal(ctx, n, "order-7", "approved", "alice"); err != nil {
		log.Fatal(err)
	}
	fmt.Println(checkout.Result(ctx, n, "order-7"))
	n.Close()
	// Output:
	// attempt 1
	// attempt 2
	// paid for tea, approved by alice <nil>
}
