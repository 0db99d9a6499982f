package delivery

import (
	"cmp"
	"context"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/entities/queuerpc"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// turnStream is open while its caller waits for the turn and while it has the turn. The one message
// says that the turn has come.
var turnStream = rpc.NewStream[struct{}, struct{}]("mesh.Turn", rpc.Unlimited(), rpc.Requires(rpc.RoleAdmin))

// turnKey is the same for all suspects, because one crash makes suspects of messages to any target.
const turnKey = "delivery"

// takeTurn waits until no other suspect runs, so that a crash identifies its cause. Call done to release the
// turn. It is best effort: only nodes that agree on the owner of turnKey exclude each other.
//
// ctx bounds the wait only. The turn is also released when n stops. Errors are *rpc.Error.
func takeTurn(ctx context.Context, n *node.Node) (done func(), err error) {
	life, end := context.WithCancel(context.WithoutCancel(ctx))
	waiting := context.AfterFunc(ctx, end)
	_, owner := n.TableOf(queuerpc.Service).Lookup(turnKey) // only nodes with a store grant turns
	s, err := turnStream.Open(life, dispatch.IsolatedCaller{Caller: n}, rpc.Peer(cmp.Or(owner, n.Name())))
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

// serveTurns serves takeTurn at n. Only nodes may take a turn, and only on their own behalf.
func serveTurns(n rpc.Registrar) {
	taken := make(chan struct{}, 1)
	turnStream.Handle(n, func(ctx context.Context, s *rpc.ServerStream[struct{}, struct{}]) error {
		// A gateway is the peer of its clients' streams.
		if about, ok := rpc.InfoFrom(ctx); !ok || about.Peer == "" || about.Caller.Name != about.Peer {
			return rpc.Errorf(rpc.PermissionDenied, "%s is for nodes", turnStream.Spec().Name())
		}
		select {
		case taken <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
		defer func() { <-taken }()
		if err := s.Send(&struct{}{}); err != nil {
			return err
		}
		_, _ = s.Recv() // returns when the caller is done or gone
		return nil
	})
}
