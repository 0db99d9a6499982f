package node

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/internal/traffic/budget"
	"github.com/meshnode/meshnode/rpc"
)

// calling is the room that makes the calls of this process. A clientCall is one of them.
type calling struct {
	*base
	routing *routing
	serving *serving // for calls that this node serves itself

	invoker rpc.Invoker    // dispatch behind the client interceptors
	calls   *inFlight      // calls that this process makes
	budget  *budget.Budget // of retries and hedges
	loads   atomic.Bool    // whether in-flight calls are counted by peer
	turns   atomic.Uint64  // calls to any node so far
	pauses  atomic.Uint64  // waits between attempts so far: seeds their jitter
}

func newCalling(b *base, r *routing, s *serving) *calling {
	c := &calling{base: b, routing: r, serving: s, calls: newInFlight(), budget: budget.New(budget.Config{})}
	c.turns.Store(b.cfg.Sim.Seed)
	c.invoker = dispatch.ChainClient(b.cfg.Interceptors.Client, c.dispatch)
	return c
}

// intercepted makes a call behind the client interceptors. It is a guard of its own, not
// dispatch.Guard, because each function more on the stack of a call that waits costs it time.
func (c *calling) intercepted(ctx context.Context, call *rpc.Call) (err error) {
	call.Internal.TrackCopies()
	var failed error
	returned := false
	defer func() {
		if !returned {
			broken := execution.NewPanicError(recover(), failed)
			err = dispatch.MarkNotExecuted(c.panicked(broken, "client interceptors", call.Spec.Name()), !call.Reached())
		}
		if err != nil && call.Stream != nil { // the caller does not get it, so it cannot close it
			closeStream(call)
		}
	}()
	if call.Crashes == nil {
		failed = c.invoker(ctx, call)
	} else {
		failed = c.watched(ctx, call)
	}
	if failed == nil && call.Spec.Streams() && call.Stream == nil {
		failed = rpc.Errorf(rpc.Internal, "%s: a client interceptor has returned neither a stream nor an error", call.Spec.Name())
	}
	if failed != nil {
		err = dispatch.MarkNotExecuted(rpc.AsError(execution.Unguarded{Err: failed}), !call.Reached())
	}
	returned = true
	return err
}

// closeStream closes the stream of a call that has failed. An interceptor may have put a stream of
// its own there.
func closeStream(call *rpc.Call) {
	_, _ = dispatch.Guard(func() (any, error) { call.Stream.Close(); return nil, nil })
	call.Stream = nil
}

// watched makes a call behind the client interceptors, and tells its CrashWatch when they run.
func (c *calling) watched(ctx context.Context, call *rpc.Call) error {
	watch := &interceptedWatch{w: call.Crashes}
	watch.enter()
	defer watch.leave()
	return dispatch.ChainClient(c.cfg.Interceptors.Client, func(ctx context.Context, call *rpc.Call) error {
		watch.leave()
		defer watch.enter()
		return c.dispatch(ctx, call)
	})(ctx, call)
}

// interceptedWatch tells a CrashWatch when client interceptors run, without what they wait for.
// They may make the call more than once, and at the same time.
type interceptedWatch struct {
	w     execution.CrashWatch
	ended atomic.Pointer[func()] // of the run that is told; nil: none is
}

func (i *interceptedWatch) enter() {
	ended := i.w.Running()
	i.set(&ended)
}

func (i *interceptedWatch) leave() { i.set(nil) }

func (i *interceptedWatch) set(next *func()) {
	if last := i.ended.Swap(next); last != nil {
		(*last)()
	}
}

// dispatch makes a call that has passed the client interceptors.
func (c *calling) dispatch(ctx context.Context, call *rpc.Call) error {
	if c.port.Load() == nil || !c.calls.enter() {
		return c.failed(call, c.notRunning())
	}
	defer c.calls.leave()
	cc := clientCall{calling: c, call: call, stats: c.methods.ofSpec(call.Spec)}
	if err := cc.run(ctx); err != nil {
		return c.failed(call, dispatch.MarkNotExecuted(rpc.AsError(err), !call.Reached()))
	}
	return nil
}

// failed returns the error of a call. It reports a one-way call as dropped, because the sender may
// be a gateway that cannot pass the error on.
func (c *calling) failed(call *rpc.Call, e *rpc.Error) error {
	if call.OneWay {
		c.endpoint.DropOneWay(call.Spec.Name(), e.Message)
	}
	return e
}

// priorityOf is what a call says of its priority, or its method, or else that of the call whose
// handler makes it; nil: no handler does.
func priorityOf(call *rpc.Call, served *rpc.Info) rpc.Priority {
	if call.HasPriority {
		return call.Priority
	}
	if p := rpc.Priority(call.Spec.Internal.Priority); p != rpc.PriorityDefault || served == nil {
		return p
	}
	return served.Priority
}

// checkMetadata refuses metadata and a key that a peer would refuse, or would treat as a violation
// of the protocol. It does so wherever the call goes.
func checkMetadata(call *rpc.Call) error {
	if n := len(call.Metadata); n > rpcspec.MaxMetadata {
		return rpc.Errorf(rpc.InvalidArgument, "%s: %d pairs of metadata; want at most %d", call.Spec.Name(), n, rpcspec.MaxMetadata)
	}
	if n := len(call.Dest.Key); n > rpcspec.MaxKey {
		return rpc.Errorf(rpc.InvalidArgument, "%s: a key of %d bytes; want at most %d", call.Spec.Name(), n, rpcspec.MaxKey)
	}
	if len(call.Metadata) == 0 { // even an empty range over a map calls into the runtime
		return nil
	}
	size := 0
	for k, v := range call.Metadata {
		size += len(k) + len(v)
	}
	if size > rpcspec.MaxMetadataBytes {
		return rpc.Errorf(rpc.ResourceExhausted, "the metadata of %s (%d bytes) exceed the limit of %d bytes for a call",
			call.Spec.Name(), size, rpcspec.MaxMetadataBytes).After(rpc.NeverRetry)
	}
	return nil
}

// dueOf returns the time by which a call must have ended. That is the deadline of its context or
// its own timeout, whichever is earlier. Without either, the method's timeout applies, or else the
// fallback. left is the time until then if that is known without reading the clock again, else 0.
// now is the time since start, which may be any time in the past. Counting from start takes one
// reading of a clock instead of two.
func dueOf(ctx context.Context, call *rpc.Call, fallback time.Duration, start time.Time) (due time.Time, left, now time.Duration) {
	now = time.Since(start)
	due, bounded := ctx.Deadline()
	timeout := call.Timeout
	if timeout == 0 && !bounded {
		if timeout = call.Spec.Policy().Timeout; timeout == 0 {
			timeout = fallback
		}
	}
	if timeout != 0 {
		if t := start.Add(now + timeout); !bounded || t.Before(due) {
			return t, timeout, now
		}
	}
	return due, 0, now
}

// Targets returns the names of the nodes that a destination of many stands for. It implements
// rpc.Caller.
func (n *Node) Targets(_ context.Context, dest rpc.Dest) ([]string, error) {
	if !n.outside && n.port.Load() == nil || n.calling.calls.shut() {
		return nil, n.notRunning()
	}
	v := n.routing.view.Load()
	switch dest.Kind {
	case rpc.ToAll:
		return v.provenNames(), nil
	case rpc.ToOwners:
		if dest.N < 1 {
			return nil, rpc.Errorf(rpc.InvalidArgument, "%d owners asked for; want 1 or more", dest.N)
		}
		table := v.of(rpcspec.ServiceID(dest.Service)).table
		owners := table.Owners(table.Partition(dest.Key), dest.N, nil)
		if len(owners) == 0 {
			return nil, rpc.Errorf(rpc.Unavailable, "no live node owns the key; node %s: %s", n.cfg.Name, n.routing.why(v))
		}
		return owners, nil
	}
	return nil, rpc.Errorf(rpc.InvalidArgument, "rpc.%s is not a destination of many", dest.Kind)
}

// skips asks the program whether a call needs no client interceptors.
func (c *calling) skips(ctx context.Context, call *rpc.Call) (skip bool) {
	defer func() {
		if p := recover(); p != nil {
			c.panicked(execution.NewPanicError(p, nil), "Interceptors.Skip", call.Spec.Name())
			skip = false
		}
	}()
	return c.cfg.Interceptors.Skip(ctx, call)
}
