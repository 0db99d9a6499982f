package engine

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/inbound"
	wf "github.com/meshnode/meshnode/internal/entities/workflowrpc"
	"github.com/meshnode/meshnode/internal/traffic/admission"
	"github.com/meshnode/meshnode/rpc"
)

// The values of attempt.began before the step runs.
const attemptQueued, attemptWithdrawn = 0, -1

// attempt is one attempt of a step, on its own goroutine.
type attempt struct {
	Attempt
	instance Instance
	shield   bool
	cancel   context.CancelFunc
	began    atomic.Int64 // the wall time, attemptQueued or attemptWithdrawn
	// result is set once: by the step, or by its timeout.
	result atomic.Pointer[attemptResult]
}

// withdraw takes the attempt out of the queue, and returns false if it is no longer there.
func (a *attempt) withdraw() bool { return a.began.CompareAndSwap(attemptQueued, attemptWithdrawn) }

type attemptResult struct {
	*Outcome
	err error
}

func (x *execution) steps() (all []wf.Step) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, op := range slices.Sorted(maps.Keys(x.attempts)) {
		all = append(all, wf.Step{Op: op, Attempt: x.attempts[op].Attempt.Attempt, Began: max(x.attempts[op].began.Load(), 0)})
	}
	return all
}

func (x *execution) remove(a *attempt) {
	a.cancel()
	x.mu.Lock()
	defer x.mu.Unlock()
	delete(x.attempts, a.Op)
}

// collectAttempts passes the attempts that have ended to the machine. One that was lost or has not started
// does not count.
func (x *execution) collectAttempts(now instant) {
	for _, o := range slices.Clone(x.m.pending) {
		a := x.attempts[o.Op]
		if a == nil || a.result.Load() == nil {
			continue
		}
		x.remove(a)
		r := *a.result.Load()
		if r.err == ErrBusy {
			continue
		}
		if errors.Is(r.err, ErrLost) {
			if a.instance == x.instance {
				x.lose(r.err)
			}
			continue
		} else if r.err != nil {
			r.Outcome = &Outcome{Error: wf.FailureOf(r.err)}
		}
		if r.Error == nil && r.Invalid == "" && x.discardsResult(o.Op) {
			continue
		}
		x.w.stepTime.Observe(time.Duration(max(now.wall-a.began.Load(), 0)) * time.Millisecond)
		if r.Error != nil {
			x.w.stepFailures.Add(1)
		}
		if err := x.m.attempted(now, o, a.began.Load(), r.Outcome); err != nil {
			x.halt = &release{status: wf.Paused, detail: err.Error()}
		}
	}
}

// updateAttempts starts the steps that are due, and cancels those that are no longer needed.
func (x *execution) updateAttempts(now instant) {
	unneeded := maps.Clone(x.attempts)
	for _, o := range x.m.pending {
		if a := x.attempts[o.Op]; a != nil && (x.halt == nil || !a.withdraw()) {
			delete(unneeded, o.Op)
		} else if o.Op.Type() == wf.OpStep && o.due <= now.store && x.halt == nil && x.instance != nil && x.ctx.Err() == nil {
			x.start(o)
		}
	}
	for _, a := range unneeded {
		x.remove(a)
		pause.Wake(x.wake)
	}
}

func (x *execution) start(o *operation) {
	ctx, cancel := context.WithCancel(x.ctx)
	a := &attempt{Attempt: Attempt{Op: o.Op, ID: x.m.stepID(o.Op), Attempt: o.failures + 1, Trace: x.trace}, instance: x.instance, shield: o.Shield, cancel: cancel}
	a.Emit = func(event []byte) error { return x.emit(ctx, event) }
	x.mu.Lock()
	defer x.mu.Unlock()
	x.attempts[o.Op] = a
	timeout := o.attemptTimeout()
	x.w.workers.Submit(func() { x.runAttempt(ctx, a, timeout) })
}

func (o *operation) attemptTimeout() time.Duration {
	if o.Timeout == nil {
		return defaultTimeout * time.Millisecond
	}
	return time.Duration(min(max(*o.Timeout, 1), maxDelay)) * time.Millisecond
}

// awaitSlots blocks until a step may run: the throughput of steps with its name grows with one more, and the workflow
// is below its cap. release is nil if ctx ends first.
func (w *Workflow) awaitSlots(ctx context.Context, step string) (release func()) {
	w.queued.Add(1)
	defer w.queued.Add(-1)
	slot, err := w.stepQueues.Load().Of(step).Acquire(ctx, admission.Work{Lane: admission.BackgroundLane})
	if err != nil {
		return nil
	}

	began := time.Now()
	slots := *w.slots.Load()
	select {
	case slots <- struct{}{}:
	case <-ctx.Done():
		slot.Abandon()
		return nil
	}
	idle := time.Since(began)
	return func() {
		<-slots
		slot.Release(idle)
	}
}

// runAttempt holds its slots until the step returns, even after its timeout, so that steps which hang cannot pile up.
func (x *execution) runAttempt(ctx context.Context, a *attempt, timeout time.Duration) {
	release := x.w.awaitSlots(ctx, a.Op.Name())
	if release == nil {
		return
	}
	defer release()
	if ctx.Err() != nil || !a.began.CompareAndSwap(attemptQueued, x.w.now().wall) {
		return
	}
	if a.shield { // not even the end of its run aborts it
		ctx = x.w.ctx
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	finish := func(out *Outcome, err error) {
		if ctx.Err() != nil {
			err = rpc.Errorf(rpc.DeadlineExceeded, "the step has not returned within %v", timeout)
		}
		a.result.CompareAndSwap(nil, &attemptResult{out, err})
		pause.Wake(x.wake)
	}
	defer context.AfterFunc(ctx, func() { finish(nil, nil) })()
	x.step(ctx, a, finish)
}

// step runs an attempt inside the node's interceptor, which can observe its outcome but not change it.
func (x *execution) step(ctx context.Context, a *attempt, finish func(*Outcome, error)) {
	intercept := x.w.interceptStep
	if intercept == nil {
		finish(a.instance.Step(ctx, &a.Attempt))
		return
	}
	info := inbound.Describe(rpc.Info{Method: x.w.name + "/" + a.Op.Name(), Peer: x.w.node.Name(), Metadata: maps.Clone(a.Trace), Attempt: a.Attempt.Attempt - 1}, x.key)
	dispatch.GuardTo(func() (any, error) {
		return intercept(ctx, info, nil, func(ctx context.Context, _ any) (any, error) {
			a.Trace = info.Metadata // now names the attempt's span
			out, err := a.instance.Step(ctx, &a.Attempt)
			defer finish(out, err)
			if err == nil && out.Error != nil {
				return nil, out.Error.Err()
			}
			return nil, err
		})
	}, func(_ any, err error) {
		finish(nil, cmp.Or(err, errors.New("the interceptor has not run the step"))) // only the first outcome counts
	})
}

// emit sends an event to the run's subscribers, which are at its owner. Losing it is no reason to fail a step.
func (x *execution) emit(ctx context.Context, event []byte) error {
	if ctx.Err() != nil {
		return ctx.Err()
	} else if owner := x.w.ownerOf(x.key); owner == x.w.node.Name() || owner == "" {
		return x.w.kind.Emit(x.key, event)
	}
	_, _ = x.w.internal.emit.Call(ctx, dispatch.IsolatedCaller{Caller: x.w.node}, &event, rpc.Key(x.key), rpc.Timeout(time.Second))
	return nil
}
