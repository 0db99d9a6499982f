// Package dispatch runs the program's code for a call: interceptors around what makes or serves the
// call, behind a guard that no panic gets past. Packages that carry the calls of package rpc share
// it.
package dispatch

import (
	"context"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/rpc"
)

// ChainClient returns an Invoker that calls all interceptors and then last. The first interceptor
// is the outermost.
func ChainClient(all []rpc.ClientInterceptor, last rpc.Invoker) rpc.Invoker {
	for i := len(all) - 1; i >= 0; i-- {
		one, next := all[i], last
		last = func(ctx context.Context, call *rpc.Call) error { return one(ctx, call, next) }
	}
	return last
}

// ChainServer calls all interceptors and then h. The first interceptor is the outermost.
func ChainServer(ctx context.Context, all []rpc.ServerInterceptor, info *rpc.Info, h *rpc.Handler, req any) (any, error) {
	switch len(all) {
	case 0:
		return h.Serve(ctx, req)
	case 1: // without a closure, which would cost each call an allocation
		return all[0](ctx, info, req, h.Serve)
	}
	return all[0](ctx, info, req, func(ctx context.Context, req any) (any, error) {
		return ChainServer(ctx, all[1:], info, h, req)
	})
}

// WithinCall returns a handler like h that runs only while the execution.Runs of its call lets it.
func WithinCall(h *rpc.Handler) *rpc.Handler {
	within := *h
	within.Serve = func(ctx context.Context, req any) (any, error) {
		if runs, ok := ctx.Value(execution.RunsKey{}).(*execution.Runs); ok {
			if !runs.Begin() {
				return nil, rpc.Errorf(rpc.Internal, "%s: an interceptor has called next after the call has ended, or twice at once", h.Spec.Name())
			}
			defer runs.End()
		}
		return h.Serve(ctx, req)
	}
	return &within
}

// Guard runs the program's code. The error that it returns is nil, an *rpc.Error or an
// *execution.PanicError. It is a PanicError if f panicked, or if a method of the error that f
// returned did. Other errors of f are converted, so that none of their own methods are called
// later. If f ends its goroutine, Guard cannot return. Use GuardTo for such functions.
func Guard(f func() (any, error)) (reply any, err error) {
	GuardTo(f, func(r any, e error) { reply, err = r, e })
	return reply, err
}

// GuardTo runs the program's code and passes the results of Guard to then. It calls then exactly
// once and on the same goroutine. If f ends the goroutine, GuardTo still calls then but does not
// return.
func GuardTo(f func() (any, error), then func(reply any, err error)) {
	execution.GuardTo(f, func(err error) error { return rpc.AsError(execution.Unguarded{Err: err}) }, then)
}

// HandlerError is rpc.AsError for what a handler has returned, with the context that it got. The
// message of a bare error of context's says whose patience has ended, the caller's or one of the
// handler's own.
func HandlerError(ctx context.Context, err error) *rpc.Error {
	if err != context.DeadlineExceeded && err != context.Canceled {
		return rpc.AsError(err)
	}
	method := "the call"
	if info, ok := rpc.InfoFrom(ctx); ok {
		method = info.Method
	}
	if err == context.DeadlineExceeded && ctx.Err() == err { // as the caller says it, if it is the first to see it
		return rpc.Errorf(rpc.DeadlineExceeded, "no answer to %s within the deadline", method)
	}
	return rpc.AsError(fmt.Errorf("the handler of %s returned %w", method, err))
}

// RetryAfterOf converts the result of rpc.Error.Pushback back to a duration.
func RetryAfterOf(pushback uint32) time.Duration {
	if pushback == wire.NoRetry {
		return rpc.NeverRetry
	}
	return time.Duration(pushback) * time.Millisecond
}
