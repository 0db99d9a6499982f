package flowgen

import (
	"fmt"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/workflow"
)

// A flood is more signals than a run accepts from calls, sent as messages. The last has another name.
const (
	floodSize      = 1100
	floodBatch     = 100
	floodSignal    = "flood"
	floodEndSignal = "flood-end"
)

// ledger is the entity that a run calls. Its key is the run's id.
type ledger struct {
	// Calls has the ids of their nodes.
	Calls []string
	// Flooded counts the signals that it has sent.
	Flooded int
}

var (
	// Interpreter declares the workflow.
	Interpreter = workflow.New[Input, bool](Workflow)
	// Record is the method that a Call calls, with the run's id as the key.
	Record = entity.NewMethod[string, struct{}](ledgers, "Record")

	ledgers   = entity.New[ledger]("ledger")
	readCalls = entity.NewQuery[struct{}, []string](ledgers, "Calls")
	floodUpTo = entity.NewMethod[int, struct{}](ledgers, "Flood")
)

func floodValue(i int) string { return fmt.Sprint("f", i) }

// ServeLedger serves the entity that programs call. At least one node of the cluster must do so.
func ServeLedger(host *entity.Host) {
	Record.Handle(host, func(_ *entity.Context, l *ledger, id *string) (*struct{}, error) {
		l.Calls = append(l.Calls, *id)
		return nil, nil
	})
	readCalls.Handle(host, func(_ *entity.Context, l *ledger, _ *struct{}) (*[]string, error) { return &l.Calls, nil })
	floodUpTo.Handle(host, func(ctx *entity.Context, l *ledger, total *int) (*struct{}, error) {
		for ; l.Flooded < *total; l.Flooded++ {
			name := floodSignal
			if l.Flooded == floodSize-1 {
				name = floodEndSignal
			}
			if err := Interpreter.Signal(ctx, nil, ctx.Key(), name, floodValue(l.Flooded)); err != nil {
				return nil, err
			}
		}
		return nil, nil
	})
}
