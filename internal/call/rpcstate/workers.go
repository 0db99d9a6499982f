package rpcstate

import "github.com/meshnode/meshnode/internal/base/workerpool"

// WorkersHolder is embedded, under an unexported name, by an rpc.Caller that has goroutines for concurrent calls. Growing the
// stack of a new goroutine costs as much as a call.
type WorkersHolder struct{ workers *workerpool.Pool }

func (h *WorkersHolder) ofWorkers() *WorkersHolder { return h }

type withWorkers interface{ ofWorkers() *WorkersHolder }

// SetWorkers must precede the first use of the caller.
func SetWorkers(caller withWorkers, workers *workerpool.Pool) { caller.ofWorkers().workers = workers }

// Go runs task on one of the caller's workers, or on a new goroutine if it has none.
func Go(caller any, task workerpool.Task) {
	if c, ok := caller.(withWorkers); ok && c.ofWorkers().workers != nil {
		c.ofWorkers().workers.Submit(task)
		return
	}
	go task.Run()
}
