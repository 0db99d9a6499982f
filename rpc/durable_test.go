package rpc

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/internal/call/callid"
)

// takesAll is a queue that accepts every call and keeps the last one.
type recordingQueue struct{ call DurableCall }

func (q *recordingQueue) Add(_ context.Context, call DurableCall) (string, error) {
	q.call = call
	return "id", nil
}

func (q *recordingQueue) Await(context.Context, string) (DurableOutcome, error) {
	return DurableOutcome{}, NotFound
}

// A request that no queue can accept is refused as soon as it has grown too long. Not parallel: it
// measures the allocations of the process.
func TestLongDurableCall(t *testing.T) {
	doubled := []any{"x"}
	for range 40 {
		doubled = []any{doubled, doubled}
	}
	var q recordingQueue
	anything := NewMethod[any, string]("durable.Any")
	enqueue := func(v any) (err error) {
		_, err = anything.Send(t.Context(), &q, &v, Key("k"))
		return err
	}
	var err error
	took := allocated(func() { err = enqueue(doubled) })
	if e := AsError(err); !errors.Is(err, ResourceExhausted) || e.RetryAfter != NeverRetry || !NotExecuted(err) {
		t.Errorf("2^40 strings: %v", err)
	}
	if took > 128<<20 {
		t.Errorf("it takes %d MiB to refuse them", took>>20)
	}
	if err := enqueue(make([]byte, 16<<20-100)); err != nil || len(q.call.Body) < 16<<20-100 {
		t.Errorf("almost 16 MiB: %v", err)
	}
}

// outcomes is a queue whose calls end as they say.
type outcomes map[string]DurableOutcome

func (o outcomes) Add(_ context.Context, call DurableCall) (string, error) { return call.ID, nil }

func (o outcomes) Await(_ context.Context, id string) (DurableOutcome, error) {
	out, ok := o[id]
	if !ok {
		return out, Errorf(NotFound, "no call %s", id)
	}
	return out, nil
}

// Await returns the reply or the error of the call, and tells a call that failed from a reply that
// nobody can read.
func TestAwait(t *testing.T) {
	t.Parallel()
	q := outcomes{
		"done": {Reply: []byte("\xa2ok")}, "refused": {Err: Errorf(PermissionDenied, "no")}, "garbled": {Reply: []byte{0xc1}},
	}
	m := NewMethod[string, string]("durable.Text")
	for id, code := range map[string]Code{"done": OK, "refused": PermissionDenied, "garbled": Internal, "unknown": NotFound} {
		reply, err := m.Await(t.Context(), q, id)
		if CodeOf(err) != code || (err == nil) != (reply != nil && *reply == "ok") {
			t.Errorf("%s: %v, %v; want %v", id, reply, err, code)
		}
	}
}

// A queue gets everything that the options say of the call.
func TestEnqueueOptions(t *testing.T) {
	t.Parallel()
	var q recordingQueue
	m := NewMethod[string, string]("durable.Text")
	text, alice := "hello", Identity{Name: "alice", Verified: true}
	id, err := m.Send(t.Context(), &q, &text, Key("k"), IdempotencyKey("order-17"), Timeout(5), WithMetadata("a", "b"), OnBehalf(alice))
	c := q.call
	if err != nil || id != "id" || c.ID != "order-17" || c.Method != "durable.Text" || c.Key != "k" || string(c.Body) != "\xa5hello" {
		t.Errorf("%q, %v: %+v", id, err, c)
	}
	if c.Timeout != 5 || c.Metadata["a"] != "b" || c.For == nil || *c.For != alice {
		t.Errorf("%+v for %v", c, c.For)
	}
	for what, opt := range map[string]CallOption{"empty": IdempotencyKey(""), "long": IdempotencyKey(strings.Repeat("x", callid.MaxLength+1)), "timeout": Timeout(0)} {
		if _, err := m.Send(t.Context(), &q, &text, Key("k"), opt); CodeOf(err) != InvalidArgument || !NotExecuted(err) {
			t.Errorf("%s: %v", what, err)
		}
	}
}
