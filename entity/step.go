package entity

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/meshnode/meshnode/entity/internal/pipeline"
	"github.com/meshnode/meshnode/internal/delivery"
	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// outcome is what the handler of a durable entity has returned.
type outcome struct {
	reply []byte // encoded; not nil unless err is set, or there is no reply to report
	err   *rpc.Error
}

// runHandler runs the handler once. If the handler succeeds, it also returns the encoded state.
func (t *transaction) runHandler(state any) (out outcome, encoded []byte, err error) {
	r, codecs := t.registry, &t.method.spec.Internal
	t.forget, t.effects = t.method.run == nil, nil
	t.runs++
	var reply any = &struct{}{}
	if t.method.run != nil {
		req := t.req
		if t.req = nil; req == nil || codecs.Request.Raw { // an earlier run may have modified it; a raw one is borrowed
			if req, err = codecs.Request.Decode(t.request); err != nil {
				return out, nil, rpc.Errorf(rpc.Internal, "the request of %s does not survive encoding: %v", t.info.Method, err)
			}
		}
		t.setRunning(true)
		reply, err = t.method.run(&t.Context, state, req)
		t.setRunning(false)
	}
	switch {
	case err != nil && t.info.Internal.Refused():
		return out, nil, err
	case err != nil:
		return outcome{err: dispatch.HandlerError(t, err)}, nil, nil
	}
	// Encode the reply now, because it may point into the state, and must not fail after the commit.
	if out.reply, err = codecs.Reply.Encode([]byte{}, reply, r.host.node.Internal().MaxBody); err != nil || t.forget {
		return out, nil, err
	}
	if r.checked {
		if err := t.checkState(state); err != nil {
			return out, nil, err
		}
	}
	if encoded, err = rpc.EncodeSorted(nil, state); err != nil {
		return out, nil, rpc.Errorf(rpc.Internal, "the state of %s %.128q cannot be saved: %v", r.name, t.target.Key, err)
	}
	return out, encoded, nil
}

// checkReadOnly fails if a cached read has tried to change anything.
func (t *transaction) checkReadOnly(changed bool) error {
	if t.method.spec.Internal.CachedRead && (changed || t.forget || t.effects != nil) {
		return rpc.Errorf(rpc.FailedPrecondition, "%s is a cached read, so it must not change the state, set timers or send messages", t.info.Method)
	}
	return nil
}

// stepOf returns the effects of a run. state is the encoded state after it, and before describes the
// state that it ran on.
func (t *transaction) stepOf(out *outcome, state []byte, existed bool, before *decodedState) (step pipeline.Step, err error) {
	r := t.registry
	if out.err == nil {
		changed := !bytes.Equal(state, before.encoded)
		if err := t.checkReadOnly(changed); err != nil {
			return step, err
		}
		setsTimer := t.effects != nil && slices.ContainsFunc(t.effects.timers, func(c timerChange) bool { return c.method != "" })
		switch {
		case t.forget:
			step.Op = store.Delete
		case changed && before.unknownField != "":
			return step, r.errUnknownField(t.target.Key, before.unknownField)
		case changed || setsTimer && !existed: // an entity with a timer exists, so that List finds it
			step.Op, step.Schema, step.State = store.Put, r.schema, state
		}
		t.addEffects(&step, out.reply)
	}
	changes := step.Op != store.Check || len(step.Remove)+len(step.Send) > 0
	// A retry must record even an error, or else an earlier attempt could still commit. An
	// idempotency key does not, if a later retry may succeed.
	final := out.err == nil || !t.id.Explicit() || !isTransient(out.err)
	if t.receipt == nil && (changes || t.mayBeDuplicate() && final) && !r.bugs.NoDeduplication {
		step.Result = &store.Result{Call: t.id.Stored(), Value: t.encodeResult(out), Expires: t.id.Expires}
		if t.id.Explicit() {
			step.Result.Expires = r.clock().Add(r.host.retention)
		}
	}
	return step, nil
}

// isTransient reports whether the same call may succeed later.
func isTransient(e *rpc.Error) bool {
	return slices.Contains([]rpc.Code{rpc.Unavailable, rpc.ResourceExhausted, rpc.DeadlineExceeded, rpc.Canceled, rpc.Internal, rpc.NotOwner}, e.Code)
}

// expiryTimer is the name of the timer that implements Expire.
const expiryTimer = reservedPrefix + "expiry"

// addEffects adds a successful run's timers and messages to its step, and consumes the message that
// the call delivers.
func (t *transaction) addEffects(step *pipeline.Step, reply []byte) {
	r := t.registry
	if m := t.receipt; m != nil {
		step.Consume = new(m.Complete(reply))
		t.rearm(m.Timer, m.Schedule, m.Due, t.request)
	}
	if r.expire > 0 && step.Op == store.Put {
		t.changeTimer(timerChange{name: expiryTimer, method: r.name + deleteMethod, body: []byte{emptyMap}, when: In(r.expire)})
	}
	if t.effects == nil {
		return
	}
	step.Send = t.effects.messages
	if step.Op == store.Delete { // it removes all timers
		return
	}
	for _, c := range t.effects.timers {
		id := timerID(t.target, c.name)
		if c.method == "" {
			step.Remove = append(step.Remove, id)
			continue
		}
		header := delivery.Header{Schedule: c.when.periodic}
		step.Send = append(step.Send, store.Message{
			ID: id, Target: t.target, Method: c.method, Body: c.body, Header: header.Encode(), Timer: c.name, Due: c.when.at, Delay: c.when.delay,
		})
	}
}

// emptyMap is the MessagePack encoding of an empty struct.
const emptyMap = 0x80

// timerID returns the message id of an entity's timer. Setting the timer again replaces the message.
func timerID(target store.EntityID, name string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q%q%q", target.Kind, target.Key, name))
	return "timer-" + base64.RawURLEncoding.EncodeToString(sum[:18])
}

// validate applies the store's limits to one call's transaction, so that it cannot make the calls
// that are merged with it fail.
func (t *transaction) validate(txn *store.Txn) error {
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
// or resultError and the encoded rpc.Error.
const (
	resultReply = iota
	resultError
)

type storedError struct {
	Code    rpc.Code `msgpack:"c"`
	Message string   `msgpack:"m"`
	Detail  []byte   `msgpack:"d,omitempty"`
}

// fingerprint hashes the call's method and request.
func (t *transaction) fingerprint() uint64 {
	return xxhash.Sum64String(t.info.Method)*31 + xxhash.Sum64(t.request)
}

func (t *transaction) encodeResult(out *outcome) []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 9+len(out.reply)), t.fingerprint())
	if out.err == nil {
		return append(append(b, resultReply), out.reply...)
	}
	b, _ = rpc.Encode(append(b, resultError), &storedError{out.err.Code, out.err.Message, out.err.Detail}) // it can be encoded
	return b
}

// decodeResult returns the outcome for a call whose id has the stored result b.
func (t *transaction) decodeResult(b []byte) outcome {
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
