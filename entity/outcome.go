package entity

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/internal/entities/delivery"
	"github.com/meshnode/meshnode/internal/entities/feed"
	"github.com/meshnode/meshnode/internal/node/extension"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// outcome is the reply or the error of a call to a durable entity.
type outcome struct {
	reply []byte // encoded; nil if err is set, or if the message was no longer pending
	err   *rpc.Error
}

// runHandler runs the handler once, and returns the encoded reply and state.
func (t *durableCall) runHandler(state any) (reply, encoded []byte, err error) {
	r, codecs := t.registry, rpcstate.OfSpec(t.method.spec)
	t.forget, t.effects, t.events = false, nil, nil
	t.runs++
	req := t.req
	if t.req = nil; req == nil || codecs.Request.Raw { // an earlier run may have modified it; a raw one is borrowed
		if req, err = codecs.Request.Decode(t.request); err != nil {
			return nil, nil, rpc.Errorf(rpc.Internal, "the request of %s does not survive encoding: %v", t.info.Method, err)
		}
	}
	if err := t.openChunks(); err != nil {
		return nil, nil, err
	}
	t.setRunning(true)
	result, err := t.method.run(&t.Context, state, req)
	t.setRunning(false)
	if err = t.closeChunks(err); err != nil {
		return nil, nil, err
	}
	// Encode the reply now: it may point into the state, and must not fail after the commit.
	if reply, err = codecs.Reply.Encode([]byte{}, result, extension.Of(r.host.node).MaxBody); err != nil || t.forget || t.method.stateless {
		return reply, nil, err
	}
	if r.checked {
		if err := t.checkState(state); err != nil {
			return nil, nil, err
		}
	}
	if encoded, err = encodeState(nil, state); err != nil {
		return nil, nil, rpc.Errorf(rpc.Internal, "the state of %s %.128q cannot be saved: %v", r.name, t.target.Key, err)
	}
	return reply, encoded, nil
}

// checkReadOnly fails if the method is a CachedRead and its handler has tried to change anything.
func (t *durableCall) checkReadOnly(changed bool) error {
	if rpcstate.OfSpec(t.method.spec).CachedRead && (changed || t.forget || t.effects != nil) {
		return rpc.Errorf(rpc.FailedPrecondition, "%s is a cached read, so it must not change the state, set timers, send messages or publish events", t.info.Method)
	}
	return nil
}

// effectsOf returns the transaction of a successful run. state is the new encoded state, and before
// describes the state that the run started with.
func (t *durableCall) effectsOf(reply, state []byte, head storedState, before *decodedState) (txn store.Txn, err error) {
	change := store.Change{Entity: t.target}
	changed := !t.method.stateless && !bytes.Equal(state, before.encoded)
	if err := t.checkReadOnly(changed); err != nil {
		return txn, err
	}
	if t.effects.publishes() {
		t.events = feed.NewBatch(head.position, t.registry.clock(), t.effects.events)
		head.position = t.events.End()
	}
	switch {
	case t.receipt != nil && t.receipt.Timer == expiryTimer && t.postponeExpiry(head.version):
	case t.forget:
		change.Op = store.Delete
	case changed && before.unknownField != "":
		return txn, t.registry.errUnknownField(t.target.Key, before.unknownField)
	case changed || !head.exists && (t.effects.setsTimer() || t.events != nil): // an entity with a timer exists, so that List finds it
		change.Op, change.Schema, change.State = store.Put, t.registry.schemaOf(t.entity.state), joinPosition(head.position, state)
	case t.events != nil: // only the position changes
		change.Op, change.Schema, change.State = store.Put, head.schema, joinPosition(head.position, head.state)
	}
	txn.Changes = []store.Change{change}
	t.addEffects(&txn, reply)
	return txn, nil
}

// record adds the call's outcome to its transaction if the call changes anything. A possible duplicate
// records it in any case, or else an earlier attempt could still commit, unless it is repeatable.
func (t *durableCall) record(txn *store.Txn, out *outcome) {
	r := t.registry
	if t.unrecorded = false; t.receipt != nil {
		return
	}
	if isReadOnly(txn) && (!t.mayBeDuplicate() || t.isRepeatable(out)) {
		t.unrecorded = t.mayBeDuplicate() || t.id.Nested
		return
	}
	result := store.Result{Call: t.id.Stored(), Value: t.encodeResult(out), Expires: t.id.Expires}
	if t.id.Explicit() {
		result.Expires = r.clock().Add(r.host.retention)
	}
	txn.Changes[0].Results = []store.Result{result}
}

// isRepeatable reports whether a later call with the same id must run again if this one has changed
// nothing. Callers retry transient errors, and a handler that is retried for hours must not keep
// reading the same state of another entity.
func (t *durableCall) isRepeatable(out *outcome) bool {
	if t.id.Explicit() && t.id.Nested {
		return true
	}
	return (t.id.Explicit() || t.method.spec.Idempotent()) && out.err != nil && (dispatch.IsTransient(out.err.Code) || out.err.Code == rpc.Internal)
}

// isReadOnly reports whether a transaction only checks its entity's version.
func isReadOnly(txn *store.Txn) bool {
	c := &txn.Changes[0]
	return c.Op == store.Check && len(c.Results)+len(txn.Updates)+len(txn.Remove)+len(txn.Send) == 0
}

// expiryTimer is the name of the timer that implements Expire.
const expiryTimer = reservedPrefix + "expiry"

// postponeExpiry reports whether an entity must outlive its expiry timer, and then sets the timer
// anew. A node without Expire may have written the given version, and left the timer unchanged.
func (t *durableCall) postponeExpiry(written store.Version) bool {
	expire := t.registry.expiry()
	left := time.UnixMicro(int64(written)).Add(expire).Sub(t.registry.clock())
	if expire > 0 && left > 0 {
		t.expireIn(left)
	}
	return expire <= 0 || left > 0
}

func (c *Context) expireIn(d time.Duration) {
	c.changeTimer(timerChange{name: expiryTimer, method: c.registry.builtin.Delete.Name(), body: []byte{emptyMap}, when: In(d)})
}

// addEffects adds a successful run's timers and messages to its transaction, and consumes the
// message that the call delivers.
func (t *durableCall) addEffects(txn *store.Txn, reply []byte) {
	r, op := t.registry, txn.Changes[0].Op
	if m := t.receipt; m != nil {
		txn.Updates = []store.Update{m.Complete(reply)}
		due := m.Due
		if !m.At.IsZero() {
			due = m.At
		}
		t.rearm(m.Timer, m.Schedule, due, t.request)
	}
	if expire := r.expiry(); expire > 0 && op == store.Put {
		t.expireIn(expire)
	}
	if t.effects == nil {
		return
	}
	txn.Send = t.effects.messages
	if op == store.Delete { // it removes all timers
		return
	}
	for _, c := range t.effects.timers {
		id := delivery.TimerID(t.target, c.name)
		if c.method == "" {
			txn.Remove = append(txn.Remove, id)
			continue
		}
		header, due := delivery.Header{Schedule: c.when.periodic}, c.when.at
		if c.when.followsWall() {
			header.At, due = due.UnixMicro(), delivery.DueAt(due, r.host.store.Offset())
		}
		txn.Send = append(txn.Send, store.Message{
			ID: id, Target: t.target, Method: c.method, Body: c.body, Header: header.Encode(), Timer: c.name, Due: due, Delay: c.when.delay,
		})
	}
}

// emptyMap is the MessagePack encoding of an empty struct.
const emptyMap = 0x80

// validate applies the store's limits to one call's transaction, so that it cannot make the calls
// that are merged with it fail.
func (t *durableCall) validate(txn *store.Txn) error {
	err := txn.Validate()
	switch {
	case err == nil:
		return nil
	case errors.Is(err, store.ErrTooLarge):
		t.registry.rejected.Add(1)
		return rpc.Errorf(rpc.ResourceExhausted, "%s %.128q was not changed: %v", t.target.Kind, t.target.Key, err).After(rpc.NeverRetry)
	}
	return rpc.Errorf(rpc.InvalidArgument, "%s %.128q was not changed: %v", t.target.Kind, t.target.Key, err)
}

// A stored result is the fingerprint of its call (8 bytes), then resultReply and the encoded reply,
// or resultError and the encoded rpc.Error. For an idempotency key, resultCaller and the digest of the caller
// (32 bytes) follow the fingerprint. Version 0.1 did not record the caller.
const (
	resultReply = iota
	resultError
	resultCaller
)

type storedError struct {
	Code    rpc.Code `msgpack:"c"`
	Message string   `msgpack:"m"`
	Detail  []byte   `msgpack:"d,omitempty"`
}

// fingerprint hashes the call's method and request.
func (t *durableCall) fingerprint() uint64 {
	return xxhash.Sum64String(t.info.Method)*31 + xxhash.Sum64(t.request)
}

// storedCaller returns the part of a stored result that names the caller.
func (t *durableCall) storedCaller() []byte {
	caller := t.info.Caller
	caller.Member = caller.Member || caller.Name != "" && caller.Name == t.info.Peer // a node that has just joined
	return append([]byte{resultCaller}, callid.Digest(dispatch.Principal(caller))...)
}

func (t *durableCall) encodeResult(out *outcome) []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 9+len(out.reply)), t.fingerprint())
	if t.id.Explicit() {
		b = append(b, t.storedCaller()...)
	}
	if out.err == nil {
		return append(append(b, resultReply), out.reply...)
	}
	b, _ = rpc.Encode(append(b, resultError), &storedError{out.err.Code, out.err.Message, out.err.Detail}) // it can be encoded
	return b
}

// decodeResult returns the outcome for a call whose id has the stored result b.
func (t *durableCall) decodeResult(b []byte) outcome {
	if len(b) > 8 && b[8] == resultCaller {
		rest, same := bytes.CutPrefix(b[8:], t.storedCaller())
		if !same {
			return outcome{err: rpc.Errorf(rpc.FailedPrecondition, "the idempotency key %q was used by another caller of %s %.128q", t.id.Token, t.target.Kind, t.target.Key)}
		}
		b = slices.Concat(b[:8], rest)
	}
	var e storedError
	switch {
	case len(b) < 9 || b[8] != resultReply && (b[8] != resultError || rpc.Decode(b[9:], &e) != nil):
		return outcome{err: rpc.Errorf(rpc.Internal, "%s was executed before, but its stored result cannot be decoded", t.info.Method).After(rpc.NeverRetry)}
	case t.id.Explicit() && binary.BigEndian.Uint64(b) != t.fingerprint():
		return outcome{err: rpc.Errorf(rpc.FailedPrecondition, "the idempotency key %q was used for a different request to %s %.128q", t.id.Token, t.target.Kind, t.target.Key)}
	case b[8] == resultError:
		return outcome{err: &rpc.Error{Code: e.Code, Message: e.Message, Detail: e.Detail}}
	}
	return outcome{reply: b[9:]}
}
