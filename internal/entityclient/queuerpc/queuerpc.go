// Package queuerpc declares the methods that packages rpc and queue call and package delivery serves.
package queuerpc

import (
	"context"
	"errors"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/messages"
	"github.com/meshnode/meshnode/rpc"
)

// Service is served by the nodes that have a store.
const Service = messages.Service

// UpdateAll applies update, such as queue.Queue.Drop, to each id in order. It skips messages that have changed
// meanwhile, and returns the number of the others.
func UpdateAll(ctx context.Context, ids []string, update func(context.Context, string) error) (n int, err error) {
	for _, id := range ids {
		if err := update(ctx, id); err == nil {
			n++
		} else if !errors.Is(err, rpc.NotFound) && !errors.Is(err, rpc.FailedPrecondition) {
			return n, rpc.Errorf(rpc.CodeOf(err), "after %d of %d messages: %s", n, len(ids), rpc.AsError(err).Message)
		}
	}
	return n, nil
}

// Methods holds the methods of Service. The type parameters are the types of package queue with
// the same names, which this package cannot import.
type Methods[Message, Query, Page, Status any] struct {
	Add                       rpc.Method[messages.Message, struct{}]
	Show, Cancel, Retry, Drop rpc.Method[messages.Ref, Message]
	List                      rpc.Method[Query, Page]
	Status                    rpc.Method[struct{}, Status]
}

// Declare returns the methods of Service.
func Declare[Message, Query, Page, Status any]() Methods[Message, Query, Page, Status] {
	read := rpc.Requires(rpc.RoleRead)
	admin := rpc.Requires(rpc.RoleAdmin)
	return Methods[Message, Query, Page, Status]{
		Add:    rpc.NewMethod[messages.Message, struct{}](Service+".Add", rpc.Idempotent()),
		Show:   rpc.NewMethod[messages.Ref, Message](Service+".Show", rpc.Idempotent(), read),
		List:   rpc.NewMethod[Query, Page](Service+".List", rpc.Strict(), rpc.Idempotent(), read),
		Status: rpc.NewMethod[struct{}, Status](Service+".Status", rpc.Idempotent(), read),
		Cancel: rpc.NewMethod[messages.Ref, Message](Service+".Cancel", rpc.Strict(), admin),
		Retry:  rpc.NewMethod[messages.Ref, Message](Service+".Retry", rpc.Strict(), admin),
		Drop:   rpc.NewMethod[messages.Ref, Message](Service+".Drop", rpc.Strict(), admin),
	}
}

// Send is rpc.Method.Send for a method that is known only by name.
func Send(ctx context.Context, c rpc.Caller, m messages.Message) (id string, err error) {
	if _, err := dispatch.Untyped(m.Method); err != nil {
		return "", dispatch.MarkNotExecuted(rpc.AsError(err), true)
	}
	opts := []rpc.CallOption{rpc.Key(m.Key), rpc.After(m.Delay)}
	if m.ID != "" {
		opts = append(opts, rpc.IdempotencyKey(m.ID))
	}
	if m.Timeout > 0 {
		opts = append(opts, rpc.Timeout(m.Timeout))
	}
	for key, value := range m.Metadata {
		opts = append(opts, rpc.WithMetadata(key, value))
	}
	return rpc.NewMethod[[]byte, []byte](m.Method).Send(ctx, c, &m.Body, opts...)
}

// Await is rpc.Method.Await for a message to any method. It returns the encoded reply.
func Await(ctx context.Context, c rpc.Caller, id string) (*[]byte, error) {
	return rpc.NewMethod[[]byte, []byte]("message").Await(ctx, c, id)
}

// MaxDone is the count at which queue.Status.Done saturates.
const MaxDone = 1000
