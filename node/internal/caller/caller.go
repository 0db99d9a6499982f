// Package caller makes the outbound calls of a node or client. It takes one call from its policy to
// its outcome: it picks the destination, sends attempts, follows redirects, fails over, hedges and
// retries.
package caller

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/simulation/simhook"
	"github.com/meshnode/meshnode/node/internal/guard"
	"github.com/meshnode/meshnode/node/internal/inflight"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/node/internal/server"
	"github.com/meshnode/meshnode/node/internal/stats"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/internal/traffic/budget"
	"github.com/meshnode/meshnode/rpc"
)

// DefaultTimeout bounds a call that has no deadline, unless a policy sets another timeout.
const DefaultTimeout = 5 * time.Second

// Config configures a Caller.
type Config struct {
	Name         string         // of the node, or what error messages call a client
	Zone         string         // may be empty
	Calls        rpc.CallPolicy // for methods that set none; zero fields mean the defaults
	ProbeTimeout time.Duration  // see node.Limits

	Interceptors []rpc.ClientInterceptor
	Skip         func(context.Context, *rpc.Call) bool // see node.Interceptors; may be nil
	// Next, if not nil, follows the interceptors instead of the Caller's own routing.
	Next rpc.Invoker

	Server *server.Server // serves the calls that stay on this node; nil for a client
	Codec  *rpcwire.Codec
	Guard  *guard.Guard
	Stats  *stats.Stats
	Seed   uint64
	Hooks  *simhook.Hooks // nil outside the simulator
	Log    zerolog.Logger
}

// Caller makes calls between Start and Close. It is safe for concurrent use.
type Caller struct {
	cfg    Config
	ctx    context.Context
	router *routing.Router
	server *server.Server
	codec  *rpcwire.Codec
	guard  *guard.Guard
	stats  *stats.Stats
	log    zerolog.Logger

	invoker rpc.Invoker // the client interceptors and what follows them
	started atomic.Bool
	calls   *inflight.Counter
	budget  *budget.Budget // of retries and hedges
	loads   atomic.Bool    // whether in-flight calls are counted by peer
	turns   atomic.Uint64  // calls to rpc.Any so far
	pauses  atomic.Uint64  // waits between attempts so far; seeds their jitter
}

// New returns a caller. Its waiting calls fail when ctx is done.
func New(ctx context.Context, router *routing.Router, cfg Config) *Caller {
	cfg.Calls = cfg.Calls.Or(rpc.CallPolicy{
		Timeout: DefaultTimeout, Retries: 2, Backoff: 10 * time.Millisecond, MaxBackoff: time.Second,
		Hedge: rpc.NoHedge, Spill: rpc.NoSpill,
	})
	c := &Caller{
		cfg: cfg, ctx: ctx, router: router, server: cfg.Server, codec: cfg.Codec, guard: cfg.Guard, stats: cfg.Stats, log: cfg.Log,
		calls: inflight.New(), budget: budget.New(budget.Config{}),
	}
	c.turns.Store(cfg.Seed)
	if cfg.Next == nil {
		cfg.Next = c.dispatch
	}
	c.invoker = dispatch.ChainClient(cfg.Interceptors, cfg.Next)
	return c
}

// Start allows calls. Call it when the router's endpoint can dial.
func (c *Caller) Start() { c.started.Store(true) }

// Close refuses further calls. The channel is closed when the in-flight ones have returned.
func (c *Caller) Close() <-chan struct{} { return c.calls.Close() }

// BudgetLeft returns how many retries and hedges the budget allows now.
func (c *Caller) BudgetLeft() float64 { return c.budget.Left(c.router.Now()) }

// Invoke makes a call or opens a stream, through the client interceptors.
func (c *Caller) Invoke(ctx context.Context, call *rpc.Call) error {
	if len(c.cfg.Interceptors) > 0 && (c.cfg.Skip == nil || !c.skips(ctx, call)) {
		return c.intercepted(ctx, call)
	}
	if c.cfg.Next != nil {
		return c.cfg.Next(ctx, call)
	}
	return c.dispatch(ctx, call)
}

// Direct makes a client's call without the interceptors. It does not wait for an owner to become
// reachable. unreachable then reports that the call was not sent, so a member may forward it.
func (c *Caller) Direct(ctx context.Context, call *rpc.Call) (unreachable bool, err error) {
	if !c.calls.Enter() {
		return false, c.notRunning()
	}
	defer c.calls.Leave()
	cc := clientCall{caller: c, call: call, stats: c.stats.Methods.OfSpec(call.Spec)}
	err = cc.run(ctx)
	return err != nil && cc.beyond, err
}

// notRunning returns the error of a call before Start or after Close.
func (c *Caller) notRunning() *rpc.Error {
	e := rpc.Errorf(rpc.FailedPrecondition, "node %s has not been started", c.cfg.Name)
	if c.server == nil {
		e = rpc.Errorf(rpc.Unavailable, "the client is closed")
	} else if c.router.Stopping() {
		e = rpc.Errorf(rpc.Unavailable, "node %s is not running any more", c.cfg.Name)
	}
	return e.MarkNotExecuted(true)
}

// intercepted makes a call behind the client interceptors. It is a guard of its own, not
// dispatch.Guard, because each function more on the stack of a call that waits costs it time.
func (c *Caller) intercepted(ctx context.Context, call *rpc.Call) (err error) {
	call.TrackCopies()
	var failed error
	returned := false
	defer func() {
		if !returned {
			broken := execution.Broken(recover(), failed)
			err = c.guard.Panicked(broken, "client interceptors", call.Spec.Name()).MarkNotExecuted(!call.Reached())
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
		err = rpc.AsError(execution.Unguarded{Err: failed}).MarkNotExecuted(!call.Reached())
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
func (c *Caller) watched(ctx context.Context, call *rpc.Call) error {
	watch := &interceptedWatch{w: call.Crashes}
	watch.enter()
	defer watch.leave()
	return dispatch.ChainClient(c.cfg.Interceptors, func(ctx context.Context, call *rpc.Call) error {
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
func (c *Caller) dispatch(ctx context.Context, call *rpc.Call) error {
	if !c.started.Load() || !c.calls.Enter() {
		return c.failed(call, c.notRunning())
	}
	defer c.calls.Leave()
	cc := clientCall{caller: c, call: call, stats: c.stats.Methods.OfSpec(call.Spec)}
	if err := cc.run(ctx); err != nil {
		return c.failed(call, rpc.AsError(err).MarkNotExecuted(!call.Reached()))
	}
	return nil
}

// failed returns the error of a call. It reports a one-way call as dropped, because the sender may
// be a gateway that cannot pass the error on.
func (c *Caller) failed(call *rpc.Call, e *rpc.Error) error {
	if call.OneWay {
		c.router.Endpoint.DropOneWay(call.Spec.Name(), e.Message)
	}
	return e
}

// Targets returns the names of the nodes that a destination of many stands for.
func (c *Caller) Targets(dest rpc.Dest) ([]string, error) {
	if !c.started.Load() || c.calls.IsClosed() {
		return nil, c.notRunning()
	}
	v := c.router.View()
	switch dest.Kind {
	case rpc.ToAll:
		return v.VerifiedNames(), nil
	case rpc.ToOwners:
		if dest.N < 1 {
			return nil, rpc.Errorf(rpc.InvalidArgument, "%d owners asked for; want 1 or more", dest.N)
		}
		table := v.Of(rpc.ServiceID(dest.Service)).Table
		owners := table.Owners(table.Partition(dest.Key), dest.N, nil)
		if len(owners) == 0 {
			return nil, rpc.Errorf(rpc.Unavailable, "no live node owns the key; node %s: %s", c.cfg.Name, c.router.WhyNotReady(v))
		}
		return owners, nil
	}
	return nil, rpc.Errorf(rpc.InvalidArgument, "rpc.%s is not a destination of many", dest.Kind)
}

// skips asks the program whether a call needs no client interceptors.
func (c *Caller) skips(ctx context.Context, call *rpc.Call) (skip bool) {
	defer func() {
		if p := recover(); p != nil {
			c.guard.Panicked(execution.Broken(p, nil), "Interceptors.Skip", call.Spec.Name())
			skip = false
		}
	}()
	return c.cfg.Skip(ctx, call)
}
