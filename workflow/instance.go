package workflow

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/call/panics"
	"github.com/meshnode/meshnode/internal/entities/engine"
	wf "github.com/meshnode/meshnode/internal/entities/workflowrpc"
	"github.com/meshnode/meshnode/rpc"
)

// instance implements engine.Instance with coroutines: the workflow's function, and those that it passes to Go.
//
// Invariant: at most one coroutine runs, and only while Advance or Close waits for it. Whoever runs owns the fields that
// are not safe for concurrent use. A goroutine that uses the Run out of turn finds no current coroutine, and exits.
type instance struct {
	id   string
	log  zerolog.Logger
	main func(*Run, wf.Value) (any, error)

	current atomic.Pointer[coroutine]
	event   atomic.Pointer[engine.Event] // the latest
	draws   atomic.Int64                 // of random values since then
	end     atomic.Pointer[engine.Outcome]
	steps   sync.Map // wf.Op → func(*Attempt) (any, error), while it is pending
	yielded chan struct{}
	blocked bool // a coroutine has not yielded in time; only Advance and Close use it

	seed       string
	patches    map[string]bool
	counts     map[string]int          // occurrences, by type and name
	results    map[wf.Op]*engine.Event // nil while the operation is pending
	coroutines []*coroutine
	finished   int // futures
	progress   engine.Progress
}

type coroutine struct {
	ready  func() bool // nil once it has exited
	resume chan struct{}
}

func newInstance(id string, log zerolog.Logger, main func(*Run, wf.Value) (any, error)) *instance {
	return &instance{
		id: id, log: log, main: main, yielded: make(chan struct{}, 1),
		patches: map[string]bool{}, counts: map[string]int{}, results: map[wf.Op]*engine.Event{"": nil},
	}
}

func (in *instance) Advance(ctx context.Context, turn *engine.Turn) (*engine.Progress, error) {
	in.progress = engine.Progress{}
	if turn.Seed != "" {
		in.seed = turn.Seed
		for _, name := range turn.Patches {
			in.patches[name] = true
		}
		input := turn.Events[0].Value
		in.spawn(func() { in.end.CompareAndSwap(nil, outcomeOf(in.main(&Run{in}, input))) })
	}
	for _, e := range turn.Events {
		if _, pending := in.results[e.Op]; !pending {
			break
		}
		in.results[e.Op] = &e
		in.progress.Consumed++
		in.event.Store(&e)
		in.draws.Store(0)
		in.blocked = !in.runReady(ctx)
		if in.blocked {
			if end := in.end.Load(); end != nil && end.Invalid != "" {
				return &engine.Progress{End: end}, nil
			}
			return nil, ctx.Err()
		}
	}
	in.progress.End = in.end.Load()
	return new(in.progress), nil
}

// runReady resumes the oldest coroutine that is ready, until none is. It returns false if ctx is done first.
func (in *instance) runReady(ctx context.Context) bool {
	for {
		in.coroutines = slices.DeleteFunc(in.coroutines, func(c *coroutine) bool { return c.ready == nil })
		next := slices.IndexFunc(in.coroutines, func(c *coroutine) bool { return c.ready() })
		if next < 0 || in.end.Load() != nil {
			return true
		}
		in.coroutines[next].resume <- struct{}{}
		select {
		case <-in.yielded:
		case <-ctx.Done():
			return false
		}
	}
}

// Close lets the coroutines exit one by one, because their deferred functions may share variables.
func (in *instance) Close() {
	in.end.CompareAndSwap(nil, &engine.Outcome{})
	go func() {
		if in.blocked {
			<-in.yielded
		}
		for _, c := range in.coroutines {
			if c.ready != nil {
				c.resume <- struct{}{}
				<-in.yielded
			}
		}
	}()
}

func (in *instance) Step(ctx context.Context, a *engine.Attempt) (*engine.Outcome, error) {
	fn, pending := in.steps.Load(a.Op)
	if !pending {
		return nil, engine.ErrLost
	}
	done := make(chan *engine.Outcome, 1)
	go panics.GuardTo(func() (any, error) {
		return outcomeOf(fn.(func(*Attempt) (any, error))(&Attempt{ctx, a.ID, a.Attempt, a.Emit})), nil
	}, nil, func(out any, err error) {
		if p, ok := err.(*panics.Error); ok {
			out = in.outcomeOfPanic(p)
		}
		done <- out.(*engine.Outcome)
	})
	return <-done, nil
}

// outcomeOfPanic logs a panic, unless the instance itself has made the goroutine exit.
func (in *instance) outcomeOfPanic(p *panics.Error) *engine.Outcome {
	if end := in.end.Load(); p.Exited && end != nil {
		return &engine.Outcome{Invalid: cmp.Or(end.Invalid, "the goroutine has exited")}
	}
	in.log.Error().Str("run", in.id).Str("panic", p.Text()).Bytes("stack", p.Stack).Msg("a workflow or its step panicked")
	return outcomeOf(nil, rpc.Errorf(rpc.Internal, "panic: %s", p.Text()))
}

// outcomeOf runs users' code: the methods of the value and of the error.
func outcomeOf(value any, err error) *engine.Outcome {
	out := new(engine.Outcome)
	if err != nil && !panics.Walk(err, func(error) {}) {
		err = errors.New(panics.UnboundedText(err))
	}
	if next, ok := errors.AsType[continueError](err); ok {
		value = next.input
		out.Continue = true
	} else if err != nil {
		out.Error = wf.FailureOf(err)
		out.Error.Canceled = errors.Is(err, ErrCanceled)
		return out
	}
	if out.Value, err = rpc.Encode(nil, &value); err != nil {
		out.Invalid = "the result cannot be encoded: " + rpc.AsError(err).Message
	}
	return out
}

func (in *instance) spawn(fn func()) {
	c := &coroutine{ready: func() bool { return true }, resume: make(chan struct{}, 1)}
	in.coroutines = append(in.coroutines, c)
	go panics.GuardTo(func() (any, error) {
		in.awaitTurn(c)
		fn()
		return nil, nil
	}, nil, func(_ any, err error) {
		if p, ok := err.(*panics.Error); ok {
			in.end.CompareAndSwap(nil, in.outcomeOfPanic(p))
		}
		in.current.Store(nil)
		c.ready = nil
		in.yielded <- struct{}{}
	})
}

func (in *instance) awaitTurn(c *coroutine) {
	<-c.resume
	if in.end.Load() != nil {
		runtime.Goexit()
	}
	in.current.Store(c)
}

// enter takes the current coroutine. Pass it to leave or await.
func (in *instance) enter() *coroutine {
	c := in.current.Swap(nil)
	if c == nil || in.end.Load() != nil {
		in.exitInvalid("a step or a goroutine has used the run; operations cannot nest, and run in parallel through workflow.Go")
	}
	return c
}

// leave makes c the current coroutine again.
func (in *instance) leave(c *coroutine) { in.current.Store(c) }

// exitInvalid pauses the run, unless the function has ended. It exits the goroutine, so that no code can ignore it.
func (in *instance) exitInvalid(format string, args ...any) {
	in.end.CompareAndSwap(nil, &engine.Outcome{Invalid: fmt.Sprintf(format, args...)})
	runtime.Goexit()
}

// await lets the other coroutines run until c is ready.
func (in *instance) await(c *coroutine, ready func() bool) {
	c.ready = ready
	in.yielded <- struct{}{}
	in.awaitTurn(c)
}

// perform begins an operation, and waits for its end.
func (in *instance) perform(kind, name string, cmd engine.Command, opts []OpOption, step func(*Attempt) (any, error)) *engine.Event {
	c := in.enter()
	for _, o := range opts {
		o(&cmd)
	}
	in.counts[kind+":"+name]++
	cmd.Op = wf.Op(fmt.Sprintf("%s:%s:%d", kind, name, in.counts[kind+":"+name]))
	in.results[cmd.Op] = nil
	in.progress.Commands = append(in.progress.Commands, cmd)
	in.steps.Store(cmd.Op, step)
	in.await(c, func() bool { return in.results[cmd.Op] != nil })
	in.steps.Delete(cmd.Op)
	defer delete(in.results, cmd.Op)
	return in.results[cmd.Op]
}

// random derives 32 bytes from the latest event, so that a new draw in the code changes none after the next operation.
func (in *instance) random() []byte {
	defer in.leave(in.enter())
	sum := sha256.Sum256(fmt.Appendf(nil, "%s:%s:%d", in.seed, in.event.Load().Op, in.draws.Add(1)))
	return sum[:]
}
