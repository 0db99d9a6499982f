// Package queuerpc declares the methods that package queue calls and package delivery serves,
// and the receipt of a delivery.
package queuerpc

import (
	"context"
	"errors"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// Service is served by the nodes that have a store.
const Service = "mesh.queue"

// AddRequest is the wire form of an rpc.DurableCall, which is delivered on behalf of Add's caller.
type AddRequest struct {
	ID       string        `json:"id"`
	Method   string        `json:"method"`
	Key      string        `json:"key"`
	Body     []byte        `json:"body"`
	Timeout  time.Duration `json:"timeout_ns,omitempty"`
	Delay    time.Duration `json:"delay_ns,omitempty"`
	Metadata rpc.Metadata  `json:"metadata,omitempty"`
}

// CallRequest names a call.
type CallRequest struct {
	ID string `json:"id"`
	// OmitRequest leaves the call's request out of the reply of Show.
	OmitRequest bool `json:"omit_request,omitempty"`
}

// UpdateAll applies update, such as queue.Queue.Drop, to each id in order. It skips calls that have changed
// meanwhile, and returns the number of the others.
func UpdateAll(ctx context.Context, ids []string, update func(context.Context, string) error) (n int, err error) {
	for _, id := range ids {
		if err := update(ctx, id); err == nil {
			n++
		} else if !errors.Is(err, rpc.NotFound) && !errors.Is(err, rpc.FailedPrecondition) {
			return n, rpc.Errorf(rpc.CodeOf(err), "after %d of %d calls: %s", n, len(ids), rpc.AsError(err).Message)
		}
	}
	return n, nil
}

// Methods holds the methods of Service. The type parameters are the types of package queue with
// the same names, which this package cannot import.
type Methods[Call, Query, Page, Status any] struct {
	Add                       rpc.Method[AddRequest, struct{}]
	Show, Cancel, Retry, Drop rpc.Method[CallRequest, Call]
	List                      rpc.Method[Query, Page]
	Status                    rpc.Method[struct{}, Status]
}

// Declare returns the methods of Service.
func Declare[Call, Query, Page, Status any]() Methods[Call, Query, Page, Status] {
	read, admin := rpc.Requires(rpc.RoleRead), rpc.Requires(rpc.RoleAdmin)
	return Methods[Call, Query, Page, Status]{
		Add:    rpc.NewMethod[AddRequest, struct{}](Service+".Add", rpc.Idempotent()),
		Show:   rpc.NewMethod[CallRequest, Call](Service+".Show", rpc.Idempotent(), read),
		List:   rpc.NewMethod[Query, Page](Service+".List", rpc.Idempotent(), read),
		Status: rpc.NewMethod[struct{}, Status](Service+".Status", rpc.Idempotent(), read),
		Cancel: rpc.NewMethod[CallRequest, Call](Service+".Cancel", admin),
		Retry:  rpc.NewMethod[CallRequest, Call](Service+".Retry", admin),
		Drop:   rpc.NewMethod[CallRequest, Call](Service+".Drop", admin),
	}
}
