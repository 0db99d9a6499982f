package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/internal/repeats"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/rpc"
	"github.com/rs/zerolog"
)

// base is what all rooms of a node share: its configuration, its port, its counters, and the life
// of what runs in the background.
type base struct {
	cfg     Config
	outside bool // it is the calling part of a Client, and no member
	log     zerolog.Logger
	repeats zerolog.Logger // for lines that calls can cause at any rate
	audit   zerolog.Logger // for admin calls; separate, so that a flood of other lines cannot hide them
	boot    uint64
	started time.Time // when New made the node

	life     lifecycle
	endpoint *mesh.Endpoint
	port     atomic.Pointer[mesh.Port] // nil before open
	running  atomic.Pointer[inFlight]  // handlers and probes that run

	stats   stats
	methods methods
	bodies  bodies
	buffers sync.Pool // *[]byte values to encode into

	ctx    context.Context // context of everything that runs in the background; Stop ends it
	cancel context.CancelFunc
	tasks  sync.WaitGroup
}

func newBase(cfg Config) *base {
	b := &base{cfg: cfg, log: cfg.Logger.With().Str("node", cfg.Name).Logger(), started: time.Now()}
	b.repeats, b.audit = repeats.Bound(b.log, 100), repeats.Bound(b.log, 1000)
	b.boot = membership.NewBootID(time.Now(), rand.New(rand.NewPCG(cfg.Sim.Seed, 0)))
	b.running.Store(newInFlight())
	b.methods.init()
	b.life.init()
	b.ctx, b.cancel = context.WithCancel(context.Background())
	return b
}

// since returns the time since the node's start, which is never 0.
func (b *base) since() time.Duration { return time.Since(b.started) + 1 }

// identity returns this node's identity as a caller.
func (b *base) identity() rpc.Identity {
	return rpc.Identity{Name: b.cfg.Name, Member: true, Verified: b.cfg.TLS != nil, Role: rpc.RoleAdmin}
}

// notRunning is the error of a call that this node cannot make: it has not been started, or it
// stops.
func (b *base) notRunning() *rpc.Error {
	if b.outside {
		return dispatch.MarkNotExecuted(rpc.Errorf(rpc.Unavailable, "the client is closed"), true)
	}
	e := rpc.Errorf(rpc.FailedPrecondition, "node %s has not been started", b.cfg.Name)
	if b.life.isStopping() {
		e = rpc.Errorf(rpc.Unavailable, "node %s is not running any more", b.cfg.Name)
	}
	return dispatch.MarkNotExecuted(e, true)
}

// keepBuffer is the largest encoding buffer kept for reuse, in bytes.
const keepBuffer = 64 << 10

// buffer returns an empty buffer to encode into. recycle takes it back.
func (b *base) buffer() *[]byte {
	if buf, ok := b.buffers.Get().(*[]byte); ok {
		return buf
	}
	return new([]byte)
}

func (b *base) recycle(buf *[]byte) {
	if cap(*buf) <= keepBuffer {
		b.buffers.Put(buf)
	}
}

// inFlight counts calls in flight and can be shut. It has no lock because every call passes it
// twice.
type inFlight struct {
	state   atomic.Int64 // calls inside, and the bit inFlightShut
	once    sync.Once
	drained chan struct{}
}

// inFlightShut is set in the state of a gate that is shut.
const inFlightShut = 1 << 62

func newInFlight() *inFlight { return &inFlight{drained: make(chan struct{})} }

// enter counts a call, unless the gate is shut.
func (g *inFlight) enter() bool {
	if g.state.Add(1)&inFlightShut == 0 {
		return true
	}
	g.leave()
	return false
}

// leave ends a call that entered.
func (g *inFlight) leave() {
	if g.state.Add(-1) == inFlightShut {
		g.once.Do(func() { close(g.drained) })
	}
}

// shut reports whether the gate is shut.
func (g *inFlight) shut() bool { return g.state.Load()&inFlightShut != 0 }

// close shuts the gate and returns a channel that is closed when the last call has left.
func (g *inFlight) close() <-chan struct{} {
	if g.state.Or(inFlightShut) == 0 {
		g.once.Do(func() { close(g.drained) })
	}
	return g.drained
}

// enter counts a handler that begins to run. It returns nil once the node has shut its last gate.
func (b *base) enter() *inFlight {
	for {
		g := b.running.Load()
		if g.enter() {
			return g
		}
		if b.running.Load() == g {
			return nil
		}
	}
}

// drainHandlers returns a channel that is closed when every handler that runs now has returned.
// Others may begin meanwhile, behind a new gate.
func (b *base) drainHandlers() <-chan struct{} { return b.running.Swap(newInFlight()).close() }

// All code of the program runs behind a guard, on whatever goroutine: handlers, interceptors,
// hooks, and the methods of the errors and values that they return. The guard turns every error
// into an *rpc.Error, so nothing behind it calls the program's code again.

// handle runs a handler behind the server interceptors. The caller provides the guard.
func (s *serving) handle(ctx handlerContext, h *handler, req any) (any, error) {
	if h.intercepted {
		runs := ctx.Value(execution.RunsKey{}).(*execution.Runs)
		runs.Open() // inline calls share their context
		defer runs.Close(func() { execution.CancelCall(ctx) })
	}
	reply, err := dispatch.ChainServer(ctx, s.cfg.Interceptors.Server, ctx.about(), h.Handler, req)
	if err == context.DeadlineExceeded || err == context.Canceled {
		// As it is, the caller would take it for the end of its own patience.
		err = dispatch.HandlerError(ctx, err)
	}
	return reply, err
}

// protect runs work, which serves a call, and then calls then with the outcome. A panic ends the
// call, not the node, and its stack stays in this node's log. If work ends its goroutine, protect
// does not return, but it still calls then.
func (b *base) protect(about *rpc.Info, work func() (any, error), then func(reply any, e *rpc.Error)) {
	dispatch.GuardTo(work, func(reply any, err error) {
		switch err := err.(type) {
		case nil:
			then(reply, nil)
		case *execution.PanicError:
			then(nil, b.panicked(err, "handler", about.Method))
		case *rpc.Error:
			then(nil, dispatch.MarkNotExecuted(err, false)) // the mark belongs to another call
		}
	})
}

// run runs a handler, and then calls then with the outcome, as protect does.
func (s *serving) run(ctx handlerContext, h *handler, req any, then func(reply any, e *rpc.Error)) {
	var watch watch
	watch.begin(s, h, ctx.about())
	s.protect(ctx.about(), func() (any, error) { return s.handle(ctx, h, req) }, func(reply any, e *rpc.Error) {
		watch.stop(e)
		then(reply, e)
	})
}

// panicked logs and counts that the program's code did not return. It returns the error for the
// caller, which has everything but the stack.
func (b *base) panicked(p *execution.PanicError, what, name string) *rpc.Error {
	b.stats.add(Panics)
	event := b.repeats.Error().Str("panic", p.Text())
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
	return rpc.Errorf(rpc.Internal, "the %s of %s %s; the log of node %s has the stack", what, name, verb, b.cfg.Name)
}

// guarded runs code of the program that serves no call. The code gets its own goroutine, so that it
// may end it. The error has the text of what f returned, or says that f panicked, which has been
// logged and counted. what names the code in messages.
func (b *base) guarded(what string, f func() error) error { return <-b.begin(what, f) }

// guardedUntil is like guarded, but does not wait for f after the end of ctx. f may then still run.
func (b *base) guardedUntil(ctx context.Context, what string, f func() error) error {
	select {
	case err := <-b.begin(what, f):
		return err
	case <-ctx.Done():
		return fmt.Errorf("%s has not returned: %w", what, ctx.Err())
	}
}

// begin is guarded without the wait.
func (b *base) begin(what string, f func() error) <-chan error {
	ended := make(chan error, 1)
	go b.guard(what, f, func(err error) { ended <- err })
	return ended
}

// guard runs code of the program on this goroutine, which the code may exit, and then done.
func (b *base) guard(what string, f func() error, done func(error)) {
	dispatch.GuardTo(func() (any, error) { return nil, f() }, func(_ any, err error) {
		switch err := err.(type) {
		case *execution.PanicError:
			b.panicked(err, what, "")
			done(fmt.Errorf("%s: %w", what, err))
		case *rpc.Error:
			done(errors.New(cmp.Or(err.Message, err.Error())))
		default:
			done(nil)
		}
	})
}
