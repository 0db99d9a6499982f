package outbox

import (
	"context"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/internal/storage/statestore"
	"github.com/meshnode/meshnode/rpc"
)

// Tx is the transaction of a handler. Its writes reach the disk together with the fact that the
// call was executed. They belong to the partition and move with it to its next owner. A Tx is valid
// until the handler returns, and only on the handler's goroutine.
//
// A Tx also implements rpc.Queue: a durable call enqueued through it is made if, and only if, the
// transaction is committed.
//
//	Credit.Enqueue(ctx, tx, &CreditRequest{Amount: 5}, rpc.Key("bob"))
type Tx struct {
	tx    *statestore.Tx
	box   *shared
	info  *rpc.Info
	id    string // of the durable call; empty: an ordinary call
	calls int
}

// Bucket returns a bucket in the state of the partition that the call's key belongs to. Calls with
// different keys share the bucket if their keys are in the same partition, and never otherwise. Use
// names that tell the keys apart. A name has 1 to 255 bytes.
func (t *Tx) Bucket(name string) *Bucket { return (*Bucket)(t.tx.Bucket([]byte(name))) }

// ID returns the ID of the durable call that the handler serves, or "" for an ordinary call.
func (t *Tx) ID() string { return t.id }

// Key returns the key that the call was sent with. The transaction works on the state of its
// partition.
func (t *Tx) Key() string { return t.info.Key() }

// Caller returns the identity of the caller. For a durable call, that is the identity which
// enqueued it, as verified then by the box that accepted it, and not the node that delivers it. See
// rpc.Info.
func (t *Tx) Caller() rpc.Identity { return t.info.Caller }

// Add implements rpc.Queue. The call is made in the name of the node, unless it is enqueued with
// rpc.OnBehalf. If the call has no ID, it gets one derived from the ID of the call being served.
// The ID is therefore the same if the handler runs again.
func (t *Tx) Add(ctx context.Context, call rpc.DurableCall) (string, error) {
	t.box.onAdd(ctx, &call)
	t.calls++
	if call.ID == "" {
		call.ID = t.childID()
	}
	if err := validate(&call); err != nil {
		return "", err
	}
	r := callRecord{
		callHead: callHead{
			due: dueOf(&call, time.Now()), hash: hashOf(call.Method, call.Key, call.Body), id: call.ID, key: call.Key, method: call.Method,
		},
		expires: int64(call.Timeout), // a duration here; the sender converts it to a time
		caller:  call.For, metadata: call.Metadata, body: call.Body,
	}
	return call.ID, t.tx.Later(r.kind(), r.append(nil))
}

// childID returns the ID for the latest call that the handler has enqueued. It is random if the
// call being served is an ordinary one.
func (t *Tx) childID() string {
	if t.id == "" {
		return fmt.Sprintf("%016x-%016x", t.box.randomID(), t.box.randomID())
	}
	return fmt.Sprintf("%s/%d", t.id, t.calls)
}

// Await implements rpc.Queue. It always returns an error, because a transaction must not wait.
func (t *Tx) Await(context.Context, string) (rpc.DurableOutcome, error) {
	return rpc.DurableOutcome{}, rpc.Errorf(rpc.FailedPrecondition, "a transaction cannot wait for a call that it enqueues; ask the box")
}
