package workflow

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/internal/entities/engine"
	wf "github.com/meshnode/meshnode/internal/entities/workflowrpc"
	"github.com/meshnode/meshnode/rpc"
)

// ErrCanceled is the error of the operations that a cancellation interrupts: all that are pending, or else the next one.
// It waits for those with Shield, and for calls to entities that were already sent. An interrupted step may have had its effect.
// Later operations work again, so the function can compensate before it returns the error.
var ErrCanceled = errors.New("workflow: the run was canceled")

// Run is the context of a workflow's function. Only that function and those passed to Go may use it, and no step.
//
// Operations have names of 1 to 256 bytes. The journal matches them by name and occurrence, so a loop may repeat one.
type Run struct{ in *instance }

// ID returns the run's id.
func (r *Run) ID() string { return r.in.id }

// Now returns when the latest operation ended, or the run started, to the millisecond.
func (r *Run) Now() time.Time { return time.UnixMilli(r.in.event.Load().Time).UTC() }

// Random returns a number from 0 up to, but not including, 1 that is the same in each execution.
func (r *Run) Random() float64 {
	return float64(binary.BigEndian.Uint64(r.in.random())>>11) / (1 << 53)
}

// UUID returns a random UUID that is the same in each execution.
func (r *Run) UUID() string {
	b := r.in.random()
	b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:16])
}

// Patched guards a change of the operations. It is false for a run that passed this point before the code had it, and true
// for all others. It stays the same for a name until the run continues as new.
func (r *Run) Patched(name string) bool {
	defer r.in.leave(r.in.enter())
	if _, known := r.in.patches[name]; !known {
		r.in.patches[name] = !r.in.event.Load().Replay
		if r.in.patches[name] {
			r.in.progress.Patches = append(r.in.progress.Patches, name)
		}
	}
	return r.in.patches[name]
}

// ContinueAsNew returns an error for the function to return. The run then starts over with this input and an empty
// journal, and keeps its signals. An endless loop needs that, because a journal holds 50,000 entries or 64 MiB.
func (r *Run) ContinueAsNew(input any) error { return continueError{input} }

type continueError struct{ input any }

func (continueError) Error() string { return "workflow: continue as new" }

// OpOption configures an operation.
type OpOption func(*engine.Command)

// Timeout limits a wait for a signal, or each attempt of a step. The defaults are none, and 5 minutes.
func Timeout(d time.Duration) OpOption {
	return func(c *engine.Command) { c.Timeout = new(d.Milliseconds()) }
}

// Retries sets how many attempts of a step may fail, and the delay after the first. That doubles with each, up to a
// minute or 64 times its value, and is jittered down by up to half. The defaults are 12 and 100 ms.
func Retries(attempts int, backoff time.Duration) OpOption {
	return func(c *engine.Command) { c.Attempts, c.Backoff = max(attempts, 1), max(backoff.Milliseconds(), 1) }
}

// Shield keeps a cancellation from interrupting the operation. Use it where you must know the outcome, and to compensate.
func Shield() OpOption { return func(c *engine.Command) { c.Shield = true } }

// Attempt is the context of one attempt of a step. It is done at the step's timeout, or when its result is no longer needed.
type Attempt struct {
	context.Context
	// ID is the same in all attempts of a step, and differs between steps and runs. Pass it to external systems as an
	// idempotency key. It has 32 hex digits.
	ID string
	// Number counts from 1. An attempt that a crash has interrupted is repeated with the same number.
	Number int
	emit   func([]byte) error
}

// Emit sends a transient event of at most 256 KiB to the run's subscribers. See entity.Events.Emit.
func (a *Attempt) Emit(event any) error {
	data, err := rpc.Encode(nil, &event)
	if err != nil {
		return err
	}
	return a.emit(data)
}

// Step runs fn at least once, and records its result. It retries errors and panics, and returns the last as an *rpc.Error.
// To fail for good, return an error with the code InvalidArgument, NotFound, AlreadyExists, FailedPrecondition,
// PermissionDenied or Unauthenticated. fn runs on its own goroutine, and must pass on what it learns only by returning it.
func Step[T any](run *Run, name string, fn func(ctx *Attempt) (T, error), opts ...OpOption) (T, error) {
	return resultOf[T](run, run.in.perform(wf.OpStep, name, engine.Command{}, opts, func(a *Attempt) (any, error) { return fn(a) }))
}

// Call calls an entity's method or query, and records the reply. It is a message with a reply, so a durable entity applies
// it exactly once, or never if it fails; see rpc.ReplyTo. Req must not be []byte.
func Call[Req, Reply any](run *Run, name string, method interface{ RPC() rpc.Method[Req, Reply] }, key string, req *Req, opts ...OpOption) (Reply, error) {
	if method.RPC().Spec().Request().Raw() {
		run.in.exitInvalid("the call %q has a request of raw bytes; wrap them in a struct", name)
	}
	return call[Reply](run, name, &wf.Target{Method: method.RPC().Name(), Key: key}, cmp.Or(req, new(Req)), opts)
}

// Call starts a run of w as a child, unless one has this id, and waits for its result. Canceling the parent cancels it.
func (w Workflow[In, Out]) Call(parent *Run, name, id string, input In, opts ...OpOption) (Out, error) {
	return call[Out](parent, name, &wf.Target{Workflow: w.name, Key: id}, &input, opts)
}

func call[T any](run *Run, name string, target *wf.Target, req any, opts []OpOption) (T, error) {
	body, err := rpc.Encode(nil, req)
	if err != nil {
		run.in.exitInvalid("the request of the call %q cannot be encoded: %v", name, err)
	}
	return resultOf[T](run, run.in.perform(wf.OpCall, name, engine.Command{Target: target, Request: body}, opts, nil))
}

// Sleep waits for d. Its only error is ErrCanceled.
func (r *Run) Sleep(name string, d time.Duration, opts ...OpOption) error {
	return errorOf(r.in.perform(wf.OpSleep, name, engine.Command{Timeout: new(d.Milliseconds())}, opts, nil))
}

// Signal waits for the next signal with this name, which may have arrived earlier. ok is false after a Timeout. The error
// is ErrCanceled, or InvalidArgument if the value does not fit T. Only one wait for a name may be pending.
func Signal[T any](run *Run, name string, opts ...OpOption) (value T, ok bool, err error) {
	e := run.in.perform(wf.OpSignal, name, engine.Command{}, opts, nil)
	if value, err = decode[T](e.Value); err != nil {
		return value, false, rpc.Errorf(rpc.InvalidArgument, "the value of the signal %q does not fit: %v", name, err)
	}
	return value, len(e.Value) > 0, errorOf(e)
}

func errorOf(e *engine.Event) error {
	switch {
	case e.Error == nil:
		return nil
	case e.Error.Canceled:
		return ErrCanceled
	}
	return e.Error.Err()
}

func resultOf[T any](run *Run, e *engine.Event) (T, error) {
	value, err := decode[T](e.Value)
	if err != nil {
		run.in.exitInvalid("the recorded result of %s does not fit its type: %v", e.Op, err)
	}
	return value, errorOf(e)
}

// Future is the result of a function that Go has started.
type Future[T any] struct {
	in    *instance
	rank  int // among the futures that have finished, from 1; 0 until this one has
	value T
	err   error
}

// Go runs fn beside its caller, so that their operations overlap. The two take turns at those operations, in a
// deterministic order, so they need no locks. When the workflow's function returns, fn stops and its steps are canceled.
func Go[T any](run *Run, fn func() (T, error)) *Future[T] {
	defer run.in.leave(run.in.enter())
	f := &Future[T]{in: run.in}
	run.in.spawn(func() {
		f.value, f.err = fn()
		run.in.finished++
		f.rank = run.in.finished
	})
	return f
}

// Get waits for the future's result.
func (f *Future[T]) Get() (T, error) {
	f.in.await(f.in.enter(), func() bool { return f.rank > 0 })
	return f.value, f.err
}

func (f *Future[T]) finishedAs() int { return f.rank }

// Race waits for the first of some futures, and returns its index. The others go on.
func Race(run *Run, futures ...interface{ finishedAs() int }) int {
	winner := -1
	run.in.await(run.in.enter(), func() bool {
		for i, f := range futures {
			if f.finishedAs() > 0 && (winner < 0 || f.finishedAs() < futures[winner].finishedAs()) {
				winner = i
			}
		}
		return winner >= 0
	})
	return winner
}
