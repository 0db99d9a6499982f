// Package turn lets callers in a cluster take turns at risky calls. It is best effort, and not a
// distributed lock.
package turn

import (
	"context"

	"github.com/meshnode/meshnode/rpc"
)

// stream is open while its caller waits for the turn and while it has the turn. The one message
// says that the turn has come.
var stream = rpc.NewStream[turnRequest, turnReply]("mesh.Turn", rpc.Unlimited(), rpc.Requires(rpc.RoleAdmin))

type (
	turnRequest struct{}
	turnReply   struct{}
)

// Take waits for the turn at the node that owns key. Call done to release it. Each node grants one
// turn at a time, for all its keys, so callers that agree on the owner exclude each other. It is
// for calls that may crash their server: if they take turns, a crash identifies the cause.
//
// ctx bounds the wait only. The turn is also released when n stops. Errors are *rpc.Error.
func Take(ctx context.Context, n rpc.Caller, key string) (done func(), err error) {
	life, end := context.WithCancel(context.WithoutCancel(ctx))
	waiting := context.AfterFunc(ctx, end)
	s, err := stream.Open(life, n, rpc.Key(key), rpc.OwnerOnly())
	if err != nil {
		waiting()
		end()
		if ctx.Err() != nil { // instead of the resulting cancellation
			err = ctx.Err()
		}
		return nil, rpc.AsError(err)
	}
	done = func() {
		s.Close()
		end()
	}
	if _, err = s.Recv(); err == nil && waiting() {
		return done, nil
	}
	done()
	if err == nil || ctx.Err() != nil {
		err = ctx.Err()
	}
	return nil, rpc.AsError(err)
}

// Register serves Take at n. Only nodes may take a turn, and only on their own behalf.
func Register(n rpc.Registrar) {
	taken := make(chan struct{}, 1)
	stream.Handle(n, func(ctx context.Context, s *rpc.ServerStream[turnRequest, turnReply]) error {
		// A gateway is the peer of its clients' streams.
		if about, ok := rpc.InfoFrom(ctx); !ok || about.Peer == "" || about.Caller.Name != about.Peer {
			return rpc.Errorf(rpc.PermissionDenied, "%s is for nodes", stream.Spec().Name())
		}
		select {
		case taken <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
		defer func() { <-taken }()
		if err := s.Send(&turnReply{}); err != nil {
			return err
		}
		_, _ = s.Recv() // returns when the caller is done or gone
		return nil
	})
}
