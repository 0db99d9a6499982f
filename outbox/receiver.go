package outbox

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/internal/storage/statestore"
	"github.com/meshnode/meshnode/rpc"
)

// receiver executes the calls that arrive at this node, each durable one once.
//
// Invariant: a call is executed only if the state store holds its partition. inflight has each
// durable call whose handler has begun and has not returned.
type receiver struct {
	*shared
	state      *statestore.Store
	partitions func() *partitionManager // nil before Start and after Close
	inflight   *inflight                // the calls that Handle and Guard are running
	running    runningCalls
	suspects   chan struct{} // holds a token while a call runs that has crashed the process before
}

// openReceiver opens the state of the partitions. It counts a crash for each call that was in
// progress when the previous process died.
func openReceiver(b *shared, partitions func() *partitionManager) (*receiver, error) {
	state, err := statestore.Open(filepath.Join(b.dir, stateFile), statestore.Config{Retention: b.cfg.Retention})
	if err != nil {
		return nil, named(err)
	}
	r := &receiver{shared: b, state: state, partitions: partitions, suspects: make(chan struct{}, 1)}
	r.running.calls = map[running]chan struct{}{}
	if err := r.openInflight(); err != nil {
		return nil, errors.Join(err, r.closeFiles())
	}
	return r, nil
}

func (r *receiver) closeFiles() error {
	err := r.state.Close()
	if r.inflight != nil {
		err = errors.Join(err, r.inflight.close())
	}
	return err
}

// purge deletes the records of executed calls that the receiver no longer needs.
func (r *receiver) purge() {
	if _, err := r.state.Purge(r.ctx, time.Now()); err != nil && r.ctx.Err() == nil {
		r.cfg.Logger.Error().Err(err).Msg("expired calls cannot be forgotten")
	}
}

// Handle serves a method in transactions of the box. The writes of fn through tx and the fact that
// the call was executed reach the disk together or not at all. A durable call therefore takes
// effect once, however often it arrives. Ordinary calls of the method also run in a transaction,
// once for each arrival.
//
// Calls run one after the other, and many share one fsync. fn must therefore be quick and must not
// wait for anything. If fn returns an error, its writes are undone. Calls must have a key. Handle
// panics if r already serves the method.
func Handle[Req, Reply any](b *Box, r rpc.Registrar, m rpc.Method[Req, Reply], fn func(ctx context.Context, tx *Tx, req *Req) (*Reply, error)) {
	spec := m.Spec()
	b.receiver.keep(spec.Internal.Service)
	err := r.Register(&rpc.Handler{Spec: spec, Effect: execution.Transactional, Serve: func(ctx context.Context, req any) (any, error) {
		var latest *Reply
		encoded, dup, err := b.receiver.execute(ctx, func(tx *Tx) ([]byte, error) {
			reply, err := fn(ctx, tx, req.(*Req))
			if err != nil {
				return nil, dispatch.HandlerError(ctx, err) // here, where its methods may panic
			}
			if reply == nil {
				reply = new(Reply)
			}
			latest = reply
			if tx.id == "" {
				return spec.Internal.Reply.Encode(nil, reply, 0)
			}
			return spec.Internal.Reply.Encode(nil, reply, statestore.MaxValue) // the reply is stored
		})
		if err != nil {
			return nil, err
		}
		if dup || latest == nil {
			return spec.Internal.Reply.Decode(encoded)
		}
		return latest, nil
	}})
	if err != nil {
		panic(err)
	}
}

// keep records that handlers of a service keep state here.
func (r *receiver) keep(service string) {
	if m := r.partitions(); r.services.add(service) && m != nil {
		m.wake()
	}
}

// execute runs a call in a transaction of the state store, or returns the stored reply if it has
// already run.
func (r *receiver) execute(ctx context.Context, run func(*Tx) ([]byte, error)) (reply []byte, dup bool, err error) {
	info, ok := rpc.InfoFrom(ctx)
	none := false // the call has no effect
	if ok {
		info.Internal.SetUndone(false) // an interceptor may call it more than once
		defer func() { info.Internal.SetUndone(none) }()
	}
	call, alone, err := r.callOf(ctx)
	if err != nil {
		none = true
		return nil, false, err
	}
	if _, held := r.state.Holds(call.Partition); !held && !alone {
		if m := r.partitions(); m != nil {
			m.waitHeld(ctx, call.Partition)
		}
	}
	if call.ID != "" {
		reply, dup, err = r.executeOnce(ctx, call, info, run)
	} else {
		in := func(t *statestore.Tx) ([]byte, error) { return run(&Tx{tx: t, box: r.shared, info: info}) }
		reply, err = r.state.Update(ctx, call.Partition, in)
	}
	switch {
	case err != nil:
		none = undone(err)
		return nil, false, r.callError(err)
	case dup:
		r.count(func(c *Counts) { c.Duplicates++ })
	default:
		r.count(func(c *Counts) { c.Executed++ })
	}
	return reply, dup, nil
}

// undone reports whether an error of a transaction means that it had no effect: the handler has
// failed or was not run. Other errors may occur while the transaction is being committed.
func undone(err error) bool {
	var panicked *statestore.PanicError
	if _, own := err.(*rpc.Error); own || errors.As(err, &panicked) {
		return true
	}
	for _, refused := range []error{statestore.ErrExited, statestore.ErrNotHeld, statestore.ErrOtherArguments, statestore.ErrExpired, statestore.ErrBadCall} {
		if errors.Is(err, refused) {
			return true
		}
	}
	return false
}

// executeOnce runs a durable call in a transaction of the state store, or returns the stored reply
// if it has already run.
func (r *receiver) executeOnce(ctx context.Context, call statestore.Call, info *rpc.Info, run func(*Tx) ([]byte, error)) (reply []byte, dup bool, err error) {
	release, err := r.suspect(ctx, call)
	if err != nil {
		return nil, false, err
	}
	defer func() { release(err) }()
	return r.state.Do(ctx, call, func(t *statestore.Tx) ([]byte, error) {
		defer r.inflight.end(r.inflight.begin(call))
		return run(&Tx{tx: t, box: r.shared, info: info, id: call.ID})
	})
}

// callOf returns what the state store must know about the call that a handler serves. alone means
// that the call must not wait.
func (r *receiver) callOf(ctx context.Context) (call statestore.Call, alone bool, err error) {
	info, ok := rpc.InfoFrom(ctx)
	if !ok || !info.Keyed {
		return call, false, rpc.Errorf(rpc.InvalidArgument, "this method keeps state by keys: call it with rpc.Key")
	}
	h, durable, err := headerOf(info)
	if err != nil {
		r.count(func(c *Counts) { c.BadHeaders++ })
		return call, false, err
	}
	call.Partition = unitOfCall(info)
	if durable {
		call.ID, call.Hash, call.Expires = h.id, h.hash, h.expires
	}
	return call, h.alone, nil
}

// callError converts an error of the state store to the one that the caller gets. Calls that the
// state store refuses are not executed, and most of these errors are temporary.
func (r *receiver) callError(err error) error {
	var panicked *statestore.PanicError
	switch {
	case errors.As(err, &panicked):
		r.repeats.Error().Str("panic", (&execution.PanicError{Value: panicked.Value}).Text()).Bytes("stack", panicked.Stack).Msg("a handler panicked; what it wrote is undone")
		return rpc.Errorf(rpc.Internal, "the handler panicked")
	case errors.Is(err, statestore.ErrExited):
		r.repeats.Error().Msg("a handler called runtime.Goexit; what it wrote is undone")
		return rpc.Errorf(rpc.Internal, "the handler ended its goroutine (runtime.Goexit)")
	case errors.Is(err, statestore.ErrNotHeld):
		r.count(func(c *Counts) { c.NotHeld++ })
		return r.notHeld(err)
	case errors.Is(err, statestore.ErrOtherArguments):
		return rpc.Errorf(rpc.FailedPrecondition, "%v", err)
	case errors.Is(err, statestore.ErrExpired):
		return rpc.Errorf(rpc.DeadlineExceeded, "%v", err)
	case errors.Is(err, statestore.ErrFull), errors.Is(err, statestore.ErrBroken), errors.Is(err, statestore.ErrClosed):
		return rpc.Errorf(rpc.Unavailable, "%v", err)
	}
	return err
}

// notHeld returns the error of a call to a partition whose state is not here.
func (r *receiver) notHeld(err error) error {
	var at *statestore.NotHeldError
	m := r.partitions()
	if m == nil || !errors.As(err, &at) {
		return rpc.Errorf(rpc.Unavailable, "the box of the node that was called has not been started, or is closed: %v", err)
	}
	return rpc.Errorf(rpc.Unavailable, "node %s owns %s, and its state is not there yet: %s",
		m.node.Name(), r.services.text(at.Partition), m.whoHolds(at.Partition))
}
