package dispatch

import (
	"context"

	"github.com/meshnode/meshnode/rpc"
)

// OwnCalls makes calls that the library needs for itself. Such calls pass through the program's
// client interceptors, which may end their goroutine. Each call therefore runs on a goroutine of
// its own, and the library's gets an error instead.
type OwnCalls struct{ rpc.Caller }

// Invoke implements rpc.Caller.
func (c OwnCalls) Invoke(ctx context.Context, call *rpc.Call) error {
	ended := make(chan error, 1)
	go GuardTo(
		func() (any, error) { return nil, c.Caller.Invoke(ctx, call) },
		func(_ any, err error) { ended <- err },
	)
	return <-ended
}

// Open implements rpc.StreamCaller. Nodes and clients open streams by Invoke.
func (c OwnCalls) Open(ctx context.Context, call *rpc.Call) error { return c.Invoke(ctx, call) }
