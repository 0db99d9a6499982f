// Package guard runs the application's code: handlers, interceptors and callbacks. It turns panics
// and runtime.Goexit into errors, and every error into an *rpc.Error, so that no later step calls
// the application's code again.
package guard

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
)

// Guard logs and counts the panics of one node or client.
type Guard struct {
	Node  string         // its name
	Log   zerolog.Logger // must be rate-limited
	Stats *stats.Stats
}

// Protect runs work, which serves a call, and then calls then with the outcome. A panic ends the
// call, not the node, and its stack stays in this node's log. If work ends its goroutine, protect
// does not return, but it still calls then.
func (g *Guard) Protect(about *rpc.Info, work func() (any, error), then func(reply any, e *rpc.Error)) {
	dispatch.GuardTo(work, func(reply any, err error) {
		switch err := err.(type) {
		case nil:
			then(reply, nil)
		case *execution.PanicError:
			then(nil, g.Panicked(err, "handler", about.Method))
		case *rpc.Error:
			then(nil, dispatch.MarkNotExecuted(err, false)) // the mark belongs to another call
		}
	})
}

// Panicked logs and counts that the program's code did not return. It returns the error for the
// caller, which has everything but the stack.
func (g *Guard) Panicked(p *execution.PanicError, what, name string) *rpc.Error {
	g.Stats.Add(stats.Panics)
	event := g.Log.Error().Str("panic", p.Text())
	if p.Of != "" {
		event = event.Str("returned_error", p.Of)
	}
	if name != "" {
		event = event.Str("method", name)
	}
	verb := "panicked"
	if p.Exited {
		verb = "ended its goroutine"
	}
	event.Bytes("stack", p.Stack).Msg(what + " " + verb)
	switch {
	case p.Of != "":
		verb = fmt.Sprintf("returned an error (%s) whose methods do not return", p.Of)
	case p.Exited:
		verb = "ended its goroutine (runtime.Goexit) instead of returning"
	}
	return rpc.Errorf(rpc.Internal, "the %s of %s %s; the log of node %s has the stack", what, name, verb, g.Node)
}

// Run runs code of the program that serves no call. The code gets its own goroutine, so that it
// may end it. The error has the text of what f returned, or says that f panicked, which has been
// logged and counted. what names the code in messages.
func (g *Guard) Run(what string, f func() error) error { return <-g.begin(what, f) }

// RunUntil is like guarded, but does not wait for f after the end of ctx. f may then still run.
func (g *Guard) RunUntil(ctx context.Context, what string, f func() error) error {
	select {
	case err := <-g.begin(what, f):
		return err
	case <-ctx.Done():
		return fmt.Errorf("%s has not returned: %w", what, ctx.Err())
	}
}

// begin is guarded without the wait.
func (g *Guard) begin(what string, f func() error) <-chan error {
	ended := make(chan error, 1)
	go g.Here(what, f, func(err error) { ended <- err })
	return ended
}

// Here runs code of the program on this goroutine, which the code may exit, and then done.
func (g *Guard) Here(what string, f func() error, done func(error)) {
	dispatch.GuardTo(func() (any, error) { return nil, f() }, func(_ any, err error) {
		switch err := err.(type) {
		case *execution.PanicError:
			g.Panicked(err, what, "")
			done(fmt.Errorf("%s: %w", what, err))
		case *rpc.Error:
			done(errors.New(cmp.Or(err.Message, err.Error())))
		default:
			done(nil)
		}
	})
}
