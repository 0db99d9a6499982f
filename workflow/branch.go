package workflow

import (
	"cmp"
	"errors"
	"maps"
	"reflect"
	"slices"
	"strconv"

	"github.com/meshnode/meshnode/internal/entities/workflows/machine"
	wf "github.com/meshnode/meshnode/internal/entities/workflows/workflowrpc"
	"github.com/meshnode/meshnode/rpc"
)

// branch is a concurrent part of a run, and has one coroutine. The root is the workflow's function.
//
// Invariant: it ends only after its operation and its children have ended.
type branch struct {
	parent *branch
	path   string
	shield bool
	// children are those that have not ended.
	children []*branch
	// opened counts the calls of Branch, Race and All in it.
	opened int

	// pending is its operation, unless that has a shield.
	pending  wf.Op
	canceled bool
	ended    bool
	// err is final once it has ended. observed means that the function has asked for it.
	err      error
	observed bool
	// failed has its children whose errors nobody had asked for when they ended.
	failed []*branch

	// signals has those that it and its children have taken, if keepsSignals is set.
	signals      []TakenSignal
	keepsSignals bool
	// operations counts its own, and last is the result of the latest.
	operations int
	last       *machine.Event
}

// isCanceled reports whether the function has canceled b. The engine knows whether the whole run is.
func (b *branch) isCanceled() bool {
	return b != nil && (b.canceled || !b.shield && b.parent.isCanceled())
}

func (b *branch) isShielded() bool { return b != nil && (b.shield || b.parent.isShielded()) }

func (b *branch) contains(other *branch) bool {
	return other != nil && (other == b || b.contains(other.parent))
}

// exposed returns the pending operations that the cancellation of b reaches.
func (b *branch) exposed() (ops []wf.Op) {
	if b.pending != "" {
		ops = append(ops, b.pending)
	}
	for _, child := range b.children {
		if !child.shield {
			ops = append(ops, child.exposed()...)
		}
	}
	return ops
}

// nextName returns the name of the next Branch, Race or All.
func (b *branch) nextName(kind string) string {
	b.opened++
	return kind + " " + strconv.Itoa(b.opened)
}

// noteResult follows each operation of b.
func (b *branch) noteResult(e *machine.Event) {
	b.pending = ""
	b.operations++
	b.last = e
	for keeper := b; keeper != nil && tookSignal(e); keeper = keeper.parent {
		if keeper.keepsSignals {
			keeper.signals = append(keeper.signals, TakenSignal{Name: e.Op.Name(), value: e.Value})
		}
	}
}

func (b *branch) onlyTookSignal() bool { return b.operations == 1 && tookSignal(b.last) }

func tookSignal(e *machine.Event) bool { return e.Op.Type() == wf.OpSignal && len(e.Value) > 0 }

func (in *instance) cancel(b *branch) {
	if !b.canceled && !b.ended {
		b.canceled = true
		in.command(machine.Command{Type: machine.Cancel, Branch: b.path, Ops: b.exposed()})
	}
}

// open starts a coroutine that runs fn in b. returned is called directly after fn, and ended once b has ended.
func (in *instance) open(b *branch, fn func() error, returned, ended func()) {
	if b.parent != nil {
		b.parent.children = append(b.parent.children, b)
	}
	in.spawn(b, func() {
		b.err = in.guard(fn)
		c := in.enter()
		if _, continues := errors.AsType[continueError](b.err); continues && b.parent != nil {
			in.exitInvalid("the %s has returned ContinueAsNew; only the workflow's function can", b.path)
		}
		returned()
		if len(b.children) > 0 {
			in.cancel(b)
			in.await(c, func() bool { return len(b.children) == 0 })
		}
		b.end()
		ended()
	})
}

// end passes on the error of a child that nobody has asked for, which would otherwise vanish.
func (b *branch) end() {
	b.ended = true
	for _, child := range b.failed {
		if _, continues := errors.AsType[continueError](b.err); !child.observed && (b.err == nil || continues) {
			b.err = child.err
		}
	}
	if p := b.parent; p != nil {
		p.children = slices.DeleteFunc(p.children, func(child *branch) bool { return child == b })
		if isFailure(b.err) && !b.observed {
			p.failed = append(p.failed, b)
		}
	}
}

func isFailure(err error) bool { return err != nil && !errors.Is(err, ErrCanceled) }

// Future is a branch and its result.
type Future[T any] struct {
	in     *instance
	branch *branch
	value  T
}

// newFuture opens a child of parent. returned is called directly after fn.
func newFuture[T any](run *Run, parent *branch, name string, fn func(*Run) (T, error), returned func(*branch)) *Future[T] {
	if parent.path != "" {
		name = parent.path + "/" + name
	}
	f := &Future[T]{in: run.in, branch: &branch{parent: parent, path: name}}
	run.in.open(f.branch, func() (err error) {
		f.value, err = fn(run)
		return err
	}, func() { returned(f.branch) }, func() {})
	return f
}

// Branch runs fn beside its caller, so that their operations overlap. Branches take turns at those operations, in a
// deterministic order, so they need no locks. Of the options, only Shield applies: the branch then ignores every
// cancellation but its own.
//
// When the caller's function returns, the branch is canceled and awaited. If it has failed, and nobody has called
// Result or Cancel, the caller fails with its error.
func Branch[T any](run *Run, fn func(run *Run) (T, error), opts ...OpOption) *Future[T] {
	c := run.in.enter()
	defer run.in.leave(c)
	var f *Future[T]
	f = newFuture(run, c.branch, c.branch.nextName("branch"), fn, func(b *branch) {
		if f.passesOnSignal() {
			run.in.unread[b] = true
		} else if reflect.ValueOf(&f.value).Elem().IsZero() { // It has used its signal itself, if it has one.
			delete(run.in.unread, b)
		}
	})
	f.branch.shield = optionsOf(opts).Shield
	return f
}

// passesOnSignal reports whether the branch has only taken a signal, and returned it. Call it directly after its function.
func (f *Future[T]) passesOnSignal() bool {
	if !f.branch.onlyTookSignal() {
		return false
	}
	signal, err := decode[T](f.branch.last.Value)
	return err == nil && reflect.DeepEqual(signal, f.value)
}

// Result waits for the branch's end. A branch that has not opened it stops waiting when it is canceled, with ErrCanceled.
func (f *Future[T]) Result() (value T, _ error) {
	c := f.in.enter()
	b := f.branch
	isOwn := c.branch.contains(b) // The caller's branch cannot end before b anyway.
	f.in.await(c, func() bool { return b.ended || !isOwn && c.branch.isCanceled() })
	if !b.ended {
		f.in.unread[b] = true
		return value, ErrCanceled
	}
	b.observed = true
	delete(f.in.unread, b)
	return f.value, b.err
}

// Cancel cancels the branch, and waits for its end. It returns the branch's error, unless that is ErrCanceled. The
// branch may have succeeded nevertheless, which Result tells.
func (f *Future[T]) Cancel() error {
	c := f.in.enter()
	b := f.branch
	b.observed = true
	f.in.cancel(b)
	f.in.await(c, func() bool { return b.ended })
	if isFailure(b.err) {
		return b.err
	}
	return nil
}

// Branches names the functions of a Race.
type Branches[T any] map[string]func(run *Run) (T, error)

// Winner is the result of Race.
type Winner[T any] struct {
	Name   string
	Value  T
	Losers map[string]Loser[T]
}

// Loser is the outcome of a branch that has lost a Race. Its Err is usually ErrCanceled. It is nil if a step or a call that
// was under way has still let it finish.
type Loser[T any] struct {
	Value T
	Err   error
	// Signals are those that it had taken already.
	Signals []TakenSignal
}

// TakenSignal is a signal that a Loser has taken.
type TakenSignal struct {
	Name  string
	value wf.Value
}

// Decode stores the signal's value in the variable that v points to.
func (s TakenSignal) Decode(v any) error { return rpc.Decode(s.value, v) }

// Race runs each function in a branch. Once one has returned, it cancels the others, and waits until they have ended. Its
// error is that of the winner. The branches start in the order of their names.
func Race[T any](run *Run, branches Branches[T]) (Winner[T], error) {
	in := run.in
	c := in.enter()
	if len(branches) == 0 {
		in.exitInvalid("workflow.Race needs at least one branch")
	}
	prefix := c.branch.nextName("race") + "/"
	names := slices.Sorted(maps.Keys(branches))
	futures := make([]*Future[T], len(names))
	var first *branch
	for i, name := range names {
		futures[i] = newFuture(run, c.branch, prefix+name, branches[name], func(b *branch) {
			first = cmp.Or(first, b)
			cancelOthers(futures, first)
		})
		futures[i].branch.observed = true
		futures[i].branch.keepsSignals = true
	}
	in.await(c, func() bool { return !slices.ContainsFunc(futures, (*Future[T]).isOpen) })

	winner := Winner[T]{Losers: map[string]Loser[T]{}}
	for i, f := range futures {
		if f.branch == first {
			winner.Name = names[i]
			winner.Value = f.value
			continue
		}
		winner.Losers[names[i]] = Loser[T]{Value: f.value, Err: f.branch.err, Signals: f.branch.signals}
		if first.err == nil { // The function gets those signals here, so they must not return to the inbox too.
			maps.DeleteFunc(in.unread, func(b *branch, _ bool) bool { return f.branch.contains(b) })
		}
	}
	return winner, first.err
}

func (f *Future[T]) isOpen() bool { return !f.branch.ended }

func cancelOthers[T any](futures []*Future[T], except *branch) {
	for _, f := range futures {
		if f.branch != except {
			f.in.cancel(f.branch)
		}
	}
}

// All calls fn for each item in a branch, at most concurrency at once, or all at once if that is 0. It returns their
// values in the order of the items.
//
// After a failure it starts no more, cancels the rest, and waits until they have ended. It then returns the first error,
// together with the values so far. So a compensation follows all that it undoes.
func All[Item, T any](run *Run, items []Item, concurrency int, fn func(run *Run, item Item) (T, error)) ([]T, error) {
	in := run.in
	c := in.enter()
	defer in.leave(c)
	if concurrency < 0 {
		in.exitInvalid("workflow.All has a concurrency of %d; want 0 or more", concurrency)
	}
	prefix := c.branch.nextName("all") + "/"
	values := make([]T, len(items))
	var open []*Future[T]
	var failure error
	check := func(b *branch) {
		if b.err != nil && (failure == nil || isFailure(b.err) && !isFailure(failure)) {
			failure = b.err
			cancelOthers(open, b)
		}
	}
	hasEnded := func(f *Future[T]) bool { return f.branch.ended }

	for next := 0; len(open) > 0 || next < len(items) && failure == nil; {
		for ; next < len(items) && failure == nil && len(open) < cmp.Or(concurrency, len(items)); next++ {
			i := next
			f := newFuture(run, c.branch, prefix+strconv.Itoa(i), func(run *Run) (_ T, err error) {
				values[i], err = fn(run, items[i])
				return values[i], err
			}, check)
			f.branch.observed = true
			open = append(open, f)
		}
		in.await(c, func() bool { return slices.ContainsFunc(open, hasEnded) })
		in.enter()
		for _, f := range open {
			check(f.branch) // One of its own branches may have failed it.
		}
		open = slices.DeleteFunc(open, hasEnded)
	}
	return values, failure
}
