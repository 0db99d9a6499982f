package outbox

import (
	"context"
	"errors"
	"sync"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/internal/storage/statestore"
	"github.com/meshnode/meshnode/rpc"
)

// Guard returns a registrar whose handlers run without a transaction. They get a durable call a
// second time only if they failed, or if the process died while they ran. Their effects are outside
// the box, so an effect made just before a crash may be repeated. Replies are stored, as with
// Handle. Ordinary calls are passed through.
//
//	Hello.Handle(box.Guard(n), func(ctx context.Context, req *HelloRequest) (*HelloReply, error) { ... })
func (b *Box) Guard(r rpc.Registrar) rpc.Registrar { return &guard{by: b.receiver, to: r} }

type guard struct {
	by *receiver
	to rpc.Registrar
}

// Register implements rpc.Registrar.
func (g *guard) Register(h *rpc.Handler) error {
	if h.Spec.Streams() {
		return rpc.Errorf(rpc.InvalidArgument, "%s is a stream; durable calls are none", h.Spec.Name())
	}
	guarded := *h
	guarded.Effect = execution.Guarded
	guarded.Serve = func(ctx context.Context, req any) (any, error) {
		info, ok := rpc.InfoFrom(ctx)
		if !ok || info.Metadata[headerKey] == "" {
			return h.Serve(ctx, req)
		}
		return g.by.once(ctx, h, req)
	}
	g.by.keep(h.Spec.Internal.Service)
	return g.to.Register(&guarded)
}

// once runs a handler without a transaction and stores its reply, which duplicates then get.
// Duplicates that arrive while the handler runs wait for it.
func (r *receiver) once(ctx context.Context, h *rpc.Handler, req any) (any, error) {
	info, _ := rpc.InfoFrom(ctx)
	info.Internal.SetUndone(false) // an interceptor may call it more than once
	call, _, err := r.callOf(ctx)
	if err != nil {
		info.Internal.SetUndone(true)
		return nil, err
	}
	release, err := r.running.enter(ctx, running{call.Partition, call.ID})
	if err != nil {
		return nil, dispatch.HandlerError(ctx, err)
	}
	defer release()
	encoded, known, err := r.state.Find(call)
	if err != nil {
		info.Internal.SetUndone(errors.Is(err, statestore.ErrNotHeld) || errors.Is(err, statestore.ErrOtherArguments))
		return nil, r.callError(err)
	}
	if known {
		r.count(func(c *Counts) { c.Duplicates++ })
		return h.Spec.Internal.Reply.Decode(encoded)
	}
	return r.onceMore(ctx, h, call, req)
}

// errUnended is the error of a handler that has not returned.
var errUnended = rpc.Errorf(rpc.Internal, "the handler did not return")

// onceMore runs a handler without a transaction, for a call that has no stored reply, and stores
// its reply.
func (r *receiver) onceMore(ctx context.Context, h *rpc.Handler, call statestore.Call, req any) (reply any, err error) {
	release, err := r.suspect(ctx, call)
	if err != nil {
		return nil, err
	}
	err = errUnended // remains if the handler panics or ends its goroutine
	defer func() { release(err) }()
	defer r.inflight.end(r.inflight.begin(call))
	if reply, err = h.Serve(ctx, req); err != nil {
		return nil, dispatch.HandlerError(ctx, err) // here, where its methods may panic
	}
	_, _, err = r.state.Do(ctx, call, func(*statestore.Tx) ([]byte, error) {
		return h.Spec.Internal.Reply.Encode(nil, reply, statestore.MaxValue)
	})
	if err != nil {
		return nil, r.callError(err)
	}
	r.count(func(c *Counts) { c.Executed++ })
	return reply, nil
}

// running identifies a durable call that a handler is executing.
type running struct {
	partition uint64
	id        string
}

// runningCalls prevents two deliveries of one call from running concurrently.
//
// Invariant: a call is in the map while it runs. Its channel is closed when it has ended.
type runningCalls struct {
	mu    sync.Mutex
	calls map[running]chan struct{}
}

// enter waits until the call is not running, and marks it as running until release is called.
func (r *runningCalls) enter(ctx context.Context, call running) (release func(), err error) {
	for {
		r.mu.Lock()
		busy := r.calls[call]
		if busy == nil {
			mine := make(chan struct{})
			r.calls[call] = mine
			r.mu.Unlock()
			return func() {
				r.mu.Lock()
				delete(r.calls, call)
				r.mu.Unlock()
				close(mine)
			}, nil
		}
		r.mu.Unlock()
		select {
		case <-busy:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
