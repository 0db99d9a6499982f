package entity

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/panics"
	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/internal/codec/pack"
	"github.com/meshnode/meshnode/internal/entities/chunks"
	"github.com/meshnode/meshnode/internal/entities/feed"
	"github.com/meshnode/meshnode/internal/entities/queuerpc"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// durableMethod is a method of a durable kind, without its types.
type durableMethod struct {
	spec      *rpc.Spec
	zeroReply func() any
	stateless bool // run neither reads nor changes the state, which need not be decodable
	run       func(c *Context, state, req any) (reply any, err error)
}

// durableCall is one call to a durable entity. The call waits in the mailbox, runs its handler,
// appends the effects to the entity's pipeline, releases the entity, and waits for the commit. If
// the commit fails, it returns to the front of the mailbox and runs again.
//
// Invariant: the call is answered only with an outcome that the store has confirmed, or with an
// error that says whether its outcome is unknown.
type durableCall struct {
	Context
	method  *durableMethod
	target  store.EntityID
	req     any    // nil once a run has consumed it
	request []byte // req, encoded deterministically
	queued  rpcstate.Queued

	id      callid.ID         // zero for a one-way call until it first runs
	oneWay  bool              // the call came without an id, so no caller retries it
	receipt *queuerpc.Receipt // of the message that the call delivers, or nil
	runs    int
	events  *feed.Batch // of the latest run; nil if it has published none
	// unrecorded means that the latest run has changed and recorded nothing, although another attempt
	// may have applied the call.
	unrecorded bool
	// snapshot is the record on which a cached read runs, or nil.
	snapshot *store.Record

	// The shard's lock guards these fields.
	settled   chan struct{} // closed when the latest run is committed or rolled back
	requeued  *waiter       // the call's place in the mailbox after a rollback
	rejected  error         // the store's permanent error for the call's transaction
	ambiguous int           // commits of the call that have failed with an unknown outcome
	left      bool          // the call has returned

	childMu  sync.Mutex
	children map[string]uint64 // counts the running handler's identical calls; nil between runs
}

// serveDurable serves one call to a durable entity.
func (r *registry) serveDurable(ctx context.Context, m *durableMethod, req any) (reply any, err error) {
	info, err := r.admit(ctx)
	if err != nil {
		return nil, err
	}
	// Give up shortly before the caller does, to tell it why.
	deadline := deadlineOf(ctx)
	bounded, cancel := context.WithDeadline(ctx, deadline.Add(-min(time.Until(deadline)/20, 100*time.Millisecond)))
	defer cancel()
	t := &durableCall{method: m, req: req, queued: queuedOf(ctx), target: store.EntityID{Kind: r.name, Key: info.Key()}}
	t.Context.Context, t.registry, t.sh, t.info, t.durable = bounded, r, r.shard(info.Partition), info, t
	if err := t.parse(); err != nil {
		return nil, err
	}
	defer t.leave()
	defer t.recoverIfUnknown(&err)
	out, err := t.execute()
	t.stats().Runs += int32(t.runs)
	if err != nil {
		return nil, t.failure(err)
	}
	if t.queued != nil {
		t.queued.Executing()
	}
	if out.err != nil {
		return nil, out.err
	}
	rpcstate.OfInfo(info).Consumed = t.receipt != nil
	if out.reply == nil { // a message that another attempt has delivered
		return m.zeroReply(), nil
	}
	if reply, err = rpcstate.OfSpec(m.spec).Reply.Decode(out.reply); err != nil {
		return nil, rpc.Errorf(rpc.Internal, "%s was applied, but its reply cannot be decoded: %v", m.spec.Name(), err).After(rpc.NeverRetry)
	}
	return reply, nil
}

// parse checks the key, reads the call's id or receipt, and encodes the request.
func (t *durableCall) parse() (err error) {
	if n := len(t.target.Key); n > store.MaxKey {
		return rpc.Errorf(rpc.InvalidArgument, "a key of %d bytes; a durable entity's key has at most %d", n, store.MaxKey)
	}
	if t.receipt, err = queuerpc.ReceiptOf(t.info.Metadata); err != nil {
		return err
	}
	if text, ok := t.info.Metadata[callid.Metadata]; t.receipt != nil {
		// Due changes when a dead letter is retried, so that its handler's calls run again.
		t.id = callid.ID{Token: t.receipt.ID}.Derive(t.receipt.Nonce, binary.AppendVarint(nil, t.receipt.Due.UnixMicro()))
	} else if !ok {
		t.oneWay = true
	} else if t.id, err = callid.Parse(text); err != nil {
		return rpc.Errorf(rpc.InvalidArgument, "%v", err)
	}
	t.request, err = rpcstate.OfSpec(t.method.spec).Request.Append(nil, t.req, pack.Bounds{Size: rpcstate.MaxBody, Sorted: true})
	return err
}

// execute runs the call until its outcome is committed, or is found to have been committed before.
// The error is a failure of the runtime; that of the handler is part of the outcome.
func (t *durableCall) execute() (outcome, error) {
	r := t.registry
	if rpcstate.OfSpec(t.method.spec).CachedRead && t.receipt == nil {
		if out, cached, err := t.readCached(); cached {
			return out, err
		}
	}
	if t.receipt == nil && t.mayBeDuplicate() {
		if out, found, err := t.lookUp(); found || err != nil {
			return out, err
		}
	}
	if err := r.acquire(&t.Context, t.target.Key, t.queued); err != nil {
		return outcome{}, err
	}
	if chunks.Wanted(t.info) && !t.info.Failover {
		finish, err := t.beginStreamed()
		if err != nil {
			return outcome{}, err
		}
		defer finish()
	}
	for {
		if t.queued != nil {
			t.queued.Running()
		}
		out, err := t.runOnce()
		t.sh.mu.Lock()
		place, rejected := t.requeued, t.rejected
		if place != nil && place.inMailbox && t.entity.holder == &t.Context {
			t.discardLocked() // it got the entity after one rollback, and was requeued by the next
		}
		t.sh.mu.Unlock()
		switch {
		case errors.Is(rejected, store.ErrFull):
			return outcome{}, rpc.Errorf(rpc.Unavailable, "%s %.128q was not changed: %v", t.target.Kind, t.target.Key, rejected)
		case rejected != nil:
			return outcome{}, rpc.Errorf(rpc.Internal, "the store has rejected the transaction: %v", rejected)
		case place == nil && err == nil && t.unrecorded:
			return t.confirm(out)
		case place == nil:
			return out, err
		}
		if out, found, err := t.prepareRerun(place); found || err != nil {
			return out, err
		}
	}
}

// mayBeDuplicate reports whether another attempt may well have applied the call. Nested calls are
// rarely duplicates, so they find out by a conflict, or in confirm.
func (t *durableCall) mayBeDuplicate() bool {
	return t.id.Token != "" && (t.id.Explicit() && !t.id.Nested || t.id.Retry)
}

// confirm returns the final outcome after an unrecorded run. That run may have seen the changes of
// another attempt, whose outcome then counts. It also does not keep a delayed commit from succeeding.
func (t *durableCall) confirm(out outcome) (outcome, error) {
	if stored, found, err := t.lookUp(); found || err != nil {
		return stored, err
	}
	t.sh.mu.Lock()
	defer t.sh.mu.Unlock()
	if out.err != nil && t.ambiguous > 0 {
		return outcome{}, out.err
	}
	return out, nil
}

// prepareRerun handles a rollback. Unless it finds the call's outcome in the store, it waits in the
// mailbox, where place is its entry, until the call holds the entity again.
func (t *durableCall) prepareRerun(place *waiter) (out outcome, found bool, err error) {
	r := t.registry
	r.reruns.Add(1)
	t.sh.mu.Lock()
	failures := t.ambiguous
	t.sh.mu.Unlock()
	began := time.Now()
	timedOut := failures > 0 && !backOff(t, failures-1)
	if t.stats().CommitWait += time.Since(began); timedOut {
		return outcome{}, false, errStoreTimeout
	}
	if t.runs > 0 {
		if out, found, err = t.lookUp(); found || err != nil {
			return out, found, err
		}
	}
	if t.Err() != nil {
		return outcome{}, false, t.Err()
	}
	if t.chunks.Used() {
		return outcome{}, false, t.errAborted("the entity changed on another node, or the store failed,")
	}
	expired := t.id.Token != "" && !t.id.Explicit() && !r.clock().Before(t.id.Expires)
	if (expired || t.contended()) && failures == 0 && !t.oneWay {
		t.info.SetRefused()
		return outcome{}, false, r.errMoved(t.target.Key)
	}
	if expired {
		return outcome{}, false, rpc.Errorf(rpc.Unavailable, "the call's id has expired")
	}
	t.id.Retry = t.id.Retry || failures > 0
	return outcome{}, false, r.await(&t.Context, place, nil)
}

// maxFailoverRuns is how often a fallback owner runs a call before it redirects it to the owner.
const maxFailoverRuns = 3

// contended reports whether a rolled-back call should be redirected because another node owns its
// key. A busy owner would otherwise win every conflict.
func (t *durableCall) contended() bool {
	n := t.registry.host.node
	return n.TableOf(t.target.Kind).Owner(t.info.Partition) != n.Name() && (!t.info.Failover || t.runs >= maxFailoverRuns)
}

// lookUp returns the stored outcome of an earlier attempt. For a message, found means that it is no
// longer pending, and the outcome is empty.
func (t *durableCall) lookUp() (out outcome, found bool, err error) {
	defer func() {
		if t.stats().Deduplicated = found; found {
			t.expireSnapshot()
		}
	}()
	if t.receipt != nil {
		v, err := t.read(store.Read{Message: t.receipt.ID})
		m := v.Message
		return outcome{}, err == nil && (m == nil || m.Seq != t.receipt.Seq || m.Status != store.Pending), err
	}
	v, err := t.read(store.Read{Entity: t.target, Call: t.id.Stored()})
	if err != nil || v.Result == nil {
		return outcome{}, false, err
	}
	t.registry.deduplicated.Add(1)
	return t.decodeResult(v.Result.Value), true, nil
}

// backOff waits 5 to 320 ms before the store is tried again after the given number of retries. It
// returns false if ctx is done first.
func backOff(ctx context.Context, retries int) bool {
	select {
	case <-time.After(5 * time.Millisecond << min(retries, 6)):
		return true
	case <-ctx.Done():
		return false
	}
}

// errStoreTimeout means that a call has run out of time while it waited for the store.
var errStoreTimeout = errors.New("the store has not responded in time")

// read loads a record. It retries until the call times out, to outlast a database restart,
// unless the store has no quorum.
func (t *durableCall) read(read store.Read) (store.Value, error) {
	defer addElapsed(&t.stats().LoadWait, time.Now())
	for retries := 0; ; retries++ {
		if v, err := t.registry.host.store.Load(t, read); err == nil {
			return v, nil
		} else if errors.Is(err, store.ErrNoQuorum) {
			return store.Value{}, rpc.Errorf(rpc.Unavailable, "%s %.128q: %v", t.target.Kind, t.target.Key, err)
		}
		if !backOff(t, retries) {
			return store.Value{}, errStoreTimeout
		}
	}
}

func (t *durableCall) stats() *rpcstate.TransactionStats { return &rpcstate.OfInfo(t.info).Transaction }

func addElapsed(total *time.Duration, since time.Time) { *total += time.Since(since) }

// failure converts a failure of the runtime into the caller's error.
func (t *durableCall) failure(err error) error {
	r := t.registry
	if rpcstate.OfInfo(t.info).Refused() {
		return err
	}
	e := dispatch.HandlerError(t, err)
	if last := r.host.store.LastError(); err == errStoreTimeout || last != nil && t.Err() != nil {
		if last == nil {
			last = err
		}
		e = rpc.Errorf(rpc.Unavailable, "%s %.128q: %v", r.name, t.target.Key, last)
	}
	if !t.mayBeApplied() {
		return e
	}
	return dispatch.MarkUnanswered(rpc.Errorf(rpc.Unavailable, "outcome of %s unknown: %s", t.info.Method, e.Message))
}

// mayBeApplied reports whether the caller must be told that a failed call may have been applied.
func (t *durableCall) mayBeApplied() bool {
	t.sh.mu.Lock()
	defer t.sh.mu.Unlock()
	return (t.ambiguous > 0 || t.id.Retry) && t.receipt == nil // a message can always be retried
}

// recoverIfUnknown turns a panic into an unknown outcome if an earlier run may have been applied. The
// node would report it as a plain failure.
func (t *durableCall) recoverIfUnknown(err *error) {
	if !t.mayBeApplied() {
		return
	}
	if value := recover(); value != nil {
		p := panics.New(value, nil)
		t.registry.log.Error().Str("method", t.info.Method).Str("panic", p.Text()).Bytes("stack", p.Stack).
			Msg("entity handler panicked in a call that may have been applied")
		*err = t.failure(rpc.Errorf(rpc.Internal, "the handler panicked; the log of node %s has the stack", t.registry.host.node.Name()))
	}
}

// leave gives up the entity and the place in its mailbox, if the call still has them. It also runs
// if the handler panics.
func (t *durableCall) leave() {
	t.setRunning(false)
	e := t.entity
	if e == nil {
		return
	}
	t.sh.mu.Lock()
	defer t.sh.mu.Unlock()
	t.left = true
	if t.requeued != nil {
		e.removeLocked(t.requeued)
	}
	if e.holder == &t.Context {
		t.discardLocked()
	}
}

// setRunning records whether the handler is running. Only then does ChildID return ids.
func (t *durableCall) setRunning(running bool) {
	t.childMu.Lock()
	defer t.childMu.Unlock()
	t.running, t.children = running, nil
}

// ChildID implements callid.Parent.
func (t *durableCall) ChildID(method, key string, request []byte) (callid.ID, bool) {
	t.childMu.Lock()
	defer t.childMu.Unlock()
	if !t.running || t.id.Token == "" {
		return callid.ID{}, false
	}
	if t.children == nil {
		t.children = map[string]uint64{}
	}
	id := t.id.Derive([]byte(t.target.Kind), []byte(t.target.Key), []byte(method), []byte(key), request)
	t.children[id.Token]++
	id = id.Derive(binary.AppendUvarint(nil, t.children[id.Token]))
	id.Retry, id.Nested = id.Retry || t.runs > 1, true
	return id, true
}

// AwaitCommits implements callid.Parent.
func (t *durableCall) AwaitCommits(ctx context.Context) error {
	t.sh.mu.Lock()
	if e := t.entity; e != nil && e.holder == &t.Context && e.durable.Len() > 0 {
		settled := e.durable.Last().settled
		t.sh.mu.Unlock()
		select {
		case <-settled:
		case <-ctx.Done():
			return rpc.Errorf(rpc.Unavailable, "%s %.128q: %v", t.target.Kind, t.target.Key, errStoreTimeout)
		}
		t.sh.mu.Lock()
	}
	defer t.sh.mu.Unlock()
	if t.requeued != nil && !t.left {
		return rpc.Errorf(rpc.Unavailable, "the state of %s %.128q was rolled back; its handler runs again", t.target.Kind, t.target.Key)
	}
	return nil
}
