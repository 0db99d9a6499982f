package rpc

import (
	"context"
	"slices"
	"time"
)

// DurableCall is a call that a Queue keeps until it is made.
type DurableCall struct {
	ID     string // if empty, the queue makes one
	Method string
	Key    string // the key's owner executes the call
	Body   []byte // the encoded request; the queue owns it from now on
	// Timeout is how long the queue tries to make the call. 0 means the queue's default.
	Timeout time.Duration
	// NotBefore is when the call is due. Until then the queue does not make it, and Timeout does
	// not run. Zero: it is due at once.
	NotBefore time.Time
	Metadata  Metadata // sent along; the queue owns it from now on
	// For is the identity that the call is made for; nil means the queue's node. It must not be
	// changed. See OnBehalf.
	For *Identity
}

// DurableOutcome is the result of a durable call.
type DurableOutcome struct {
	Reply []byte // the encoded reply; the caller owns it
	Err   error  // an *Error, nil if the call was executed
}

// Queue stores calls and makes them later, even if processes crash in the meantime. *outbox.Box is
// one.
type Queue interface {
	// Add returns the call's id once the queue guarantees that the call will be made. A call with
	// the same id, method, key and body is the same call, and is added only once. If the id is
	// known but the rest differs, the error is FailedPrecondition.
	Add(ctx context.Context, call DurableCall) (id string, err error)
	// Await waits for the end of a call. The error is NotFound if the queue does not know the id,
	// or has forgotten it.
	Await(ctx context.Context, id string) (DurableOutcome, error)
}

// NotBefore makes a durable call wait: it is made at t, or as soon after that as possible. It holds
// up no other call of its key meanwhile. The time that the queue tries it (Timeout) begins at t.
// The precision is a millisecond. A call that is not durable is refused with InvalidArgument.
func NotBefore(t time.Time) CallOption {
	return CallOption{kind: optNotBefore, timeout: time.Duration(t.Add(time.Millisecond - 1).UnixMilli())}
}

// takeNotBefore returns the options without NotBefore, and its time. Zero means that there was
// none.
func takeNotBefore(opts []CallOption) (rest []CallOption, t time.Time) {
	for i := range opts {
		if opts[i].kind == optNotBefore {
			t = time.UnixMilli(int64(opts[i].timeout))
		}
	}
	if t.IsZero() {
		return opts, t
	}
	return slices.DeleteFunc(slices.Clone(opts), func(o CallOption) bool { return o.kind == optNotBefore }), t
}

// Enqueue puts req into a queue and returns the call's id once the queue has made the call durable.
// The owner of the key will execute it. The destination must be a Key. The other options that apply
// are ID, Timeout (how long the queue tries), NotBefore, WithMetadata and OnBehalf. A nil req
// stands for the zero Req. A request longer than MaxDurable is refused with ResourceExhausted.
func (m Method[Req, Reply]) Enqueue(ctx context.Context, q Queue, req *Req, opts ...CallOption) (id string, err error) {
	call := Call{Spec: m.spec}
	opts, due := takeNotBefore(opts)
	if err := call.apply(opts); err != nil {
		return "", err
	}
	if call.Dest.Kind != ToKey {
		return "", refuse(InvalidArgument, "%s: a durable call goes to the owner of a key; give it rpc.Key", m.spec.name)
	}
	body, err := m.spec.appendSorted(nil, orZero(req))
	if err != nil {
		return "", err
	}
	id, err = q.Add(ctx, DurableCall{
		ID: call.id, Method: m.spec.name, Key: call.Dest.Key, Body: body, Timeout: call.Timeout, NotBefore: due,
		Metadata: call.Metadata, For: call.For,
	})
	if err != nil {
		return "", AsError(err)
	}
	return id, nil
}

// Await waits for the reply of a durable call. If the call was refused for good or has expired,
// Await returns the call's own error. NotExecuted is false for it, because a dead letter can be
// tried again.
func (m Method[Req, Reply]) Await(ctx context.Context, q Queue, id string) (*Reply, error) {
	out, err := q.Await(ctx, id)
	if err == nil {
		err = out.Err
	}
	if err != nil {
		return nil, AsError(err)
	}
	reply, err := m.spec.DecodeReply(out.Reply)
	if err != nil {
		return nil, Errorf(Internal, "%s: the reply: %v", m.spec.name, err)
	}
	return reply.(*Reply), nil
}

// appendSorted is AppendRequest with a limit of MaxDurable bytes, and encodes equal requests to
// equal bytes, because a queue compares them. Types that encode themselves may break that rule.
func (s *Spec) appendSorted(dst []byte, req any) ([]byte, error) {
	b := bounds(MaxDurable)
	b.Sorted = true
	return s.encodeRequest(dst, req, b)
}
