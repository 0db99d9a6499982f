// Package queue enqueues, awaits and manages durable calls. A durable call is persisted in the
// cluster's store, and retried until it succeeds or becomes a dead letter.
//
//	q := queue.New(n) // a node or a client
//	id, err := Deposit.Enqueue(ctx, q, &DepositRequest{Amount: 5}, rpc.Key("alice"))
//	reply, err := Deposit.Await(ctx, q, id)
//
// A durable entity applies a call exactly once. Any other handler receives it at least once; see
// CallID. At least one node needs a store: see entity.WithStore and docs/how-to/enqueue-calls.md.
package queue

import (
	"cmp"
	"context"
	"crypto/rand"
	"slices"
	"strconv"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/entities/queuerpc"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

var methods = queuerpc.Declare[Call, Query, Page, Status]()

// Queue implements rpc.Queue. It is safe for concurrent use, and any Queue of a cluster can answer
// for any call.
//
// Errors are *rpc.Error: Unimplemented if no node has a store, Unavailable or DeadlineExceeded if
// the store is down, ResourceExhausted if it is full, and NotFound for an id that is unknown,
// dropped or past its retention.
type Queue struct{ caller rpc.Caller }

// New returns a queue that reaches the store through c, which is a node or a client. A node with a
// store uses its own. Otherwise the queue calls any node that has one.
func New(c rpc.Caller) *Queue { return &Queue{caller: c} }

// member has the methods of a *node.Node that invoke needs to find out whether it has a store.
type member interface {
	Name() string
	TableOf(service string) *router.Table
}

// invoke calls m on a node that has a store.
func invoke[Req, Reply any](ctx context.Context, q *Queue, m rpc.Method[Req, Reply], req *Req, opts ...rpc.CallOption) (*Reply, error) {
	mayHaveRun := false
	if n, ok := q.caller.(member); ok && n.TableOf(queuerpc.Service).Has(n.Name()) {
		reply, err := m.Call(ctx, q.caller, req, append(opts, rpc.Peer(n.Name()))...)
		mayHaveRun = !rpc.NotExecuted(err)
		// Another node may still reach the store.
		if retry := !mayHaveRun || m.Spec().Idempotent() && rpc.CodeOf(err) == rpc.Unavailable; err == nil || !retry {
			return reply, err
		}
	}
	// The key only picks a node. A client would send a call to rpc.Any to its contact node, which
	// may have no store.
	reply, err := m.Call(ctx, q.caller, req, append(opts, rpc.Key(strconv.FormatInt(time.Now().UnixNano(), 36)))...)
	switch {
	case err == nil:
		return reply, nil
	case rpc.CodeOf(err) == rpc.Unimplemented:
		err = dispatch.MarkNotExecuted(rpc.Errorf(rpc.Unimplemented,
			"durable calls need a store, and no node has one; see entity.WithStore or meshnode run --store"), true)
	}
	return nil, dispatch.MarkNotExecuted(rpc.AsError(err), rpc.NotExecuted(err) && !mayHaveRun)
}

// Add implements rpc.Queue; use rpc.Method.Enqueue instead. It fails with InvalidArgument unless
// the key has 1 to 1,024 bytes and the metadata at most 48 KiB, without keys that begin with
// "mesh-". After Unavailable or DeadlineExceeded the call may have been stored. To retry safely,
// enqueue with rpc.IdempotencyKey.
func (q *Queue) Add(ctx context.Context, call rpc.DurableCall) (id string, err error) {
	req := &queuerpc.AddRequest{
		ID: cmp.Or(call.ID, rand.Text()), Method: call.Method, Key: call.Key, Body: call.Body,
		Timeout: call.Timeout, Metadata: call.Metadata,
	}
	if !call.NotBefore.IsZero() {
		req.Delay = time.Until(call.NotBefore)
	}
	var opts []rpc.CallOption
	if call.For != nil {
		opts = append(opts, rpc.OnBehalf(*call.For))
	}
	if _, err := invoke(ctx, q, methods.Add, req, opts...); err != nil {
		// An earlier Add may have stored a call with the caller's own id.
		rejected := rpc.CodeOf(err) == rpc.InvalidArgument || dispatch.TooLarge(err) || call.ID == "" && rpc.NotExecuted(err)
		return "", dispatch.MarkNotExecuted(rpc.AsError(err), rejected)
	}
	return req.ID, nil
}

// The interval between the polls of Await grows from minPoll to maxPoll.
const minPoll, maxPoll = 4 * time.Millisecond, time.Second

// Await implements rpc.Queue; use rpc.Method.Await instead. It polls, at least once a second, and
// continues while nodes or the store are unavailable. If ctx is done first, the error says why the
// call is still pending, and the call is not canceled.
func (q *Queue) Await(ctx context.Context, id string) (rpc.DurableOutcome, error) {
	reason, reached := "", false
	for delay := minPoll; ; delay = min(delay*3/2, maxPoll) {
		call, err := invoke(ctx, q, methods.Show, &queuerpc.CallRequest{ID: id, OmitRequest: true})
		code := rpc.CodeOf(err)
		tooLarge := dispatch.TooLarge(err)
		switch {
		case err == nil && call.State == Done:
			return rpc.DurableOutcome{Reply: call.Reply}, nil
		case err == nil && call.State == Dead:
			return rpc.DurableOutcome{Err: &rpc.Error{Code: call.Code, Message: call.Error, Detail: call.Reply}}, nil
		case err == nil:
			reason, reached = call.Reason(), true
		case ctx.Err() != nil:
		case dispatch.IsTransient(code) && !tooLarge, reached && code == rpc.Unimplemented: // its nodes may return
			reason = cmp.Or(reason, err.Error())
		default:
			return rpc.DurableOutcome{}, dispatch.MarkNotExecuted(rpc.AsError(err), false)
		}
		if !pause.For(ctx, delay) {
			return rpc.DurableOutcome{}, rpc.Errorf(rpc.CodeOf(ctx.Err()), "the durable call %.128q has not completed: %s", id, cmp.Or(reason, "no node has answered"))
		}
	}
}

// Reason says in one line why the call is pending or dead. It is empty if the call is done.
func (c *Call) Reason() string {
	switch {
	case c.State == Done:
		return ""
	case c.Code != rpc.OK:
		return (&rpc.Error{Code: c.Code, Message: c.Error}).Error()
	case c.Blocked:
		return "blocked by an earlier call to its key"
	case c.Attempts > 0:
		return "being delivered"
	}
	return "due at " + c.Due.UTC().Format(time.RFC3339)
}

// Show returns a call with its request and reply. It needs rpc.RoleRead.
func (q *Queue) Show(ctx context.Context, id string) (*Call, error) {
	return invoke(ctx, q, methods.Show, &queuerpc.CallRequest{ID: id})
}

// List returns a page of calls and timers. It needs rpc.RoleRead.
func (q *Queue) List(ctx context.Context, query Query) (*Page, error) {
	return invoke(ctx, q, methods.List, &query)
}

// Select returns the ids of all calls that match query, for Retry or Drop. It ignores After and Limit, and
// skips pending timers, which belong to their entities. Dead letters come oldest first, so that retries
// keep their order. Pending calls come newest first, so that dropping one does not release the next.
func (q *Queue) Select(ctx context.Context, query Query) (ids []string, err error) {
	if query.State != Dead && query.State != Pending {
		return nil, rpc.Errorf(rpc.InvalidArgument, "a filter needs the state dead or pending")
	}
	for query.After, query.Limit = 0, 1000; ; {
		page, err := q.List(ctx, query)
		if err != nil {
			return nil, err
		}
		for _, call := range page.Calls {
			if call.Timer == "" || call.State == Dead {
				ids = append(ids, call.ID)
			}
		}
		if query.After = page.Next; page.Next == 0 {
			break
		}
	}
	if query.State == Pending {
		slices.Reverse(ids)
	}
	return ids, nil
}

// Status counts the pending calls and the dead letters. It needs rpc.RoleRead.
func (q *Queue) Status(ctx context.Context) (*Status, error) {
	return invoke(ctx, q, methods.Status, nil)
}

// Cancel makes a pending call a dead letter, and returns it. A durable entity then does not apply
// it. Any other handler may have run, or still be running, unless Attempts is 0. Cancel needs
// rpc.RoleAdmin, and fails with FailedPrecondition if the call is not pending.
func (q *Queue) Cancel(ctx context.Context, id string) (*Call, error) {
	return invoke(ctx, q, methods.Cancel, &queuerpc.CallRequest{ID: id})
}

// Retry enqueues a dead letter again, behind the pending calls to its key and with a new timeout.
// It needs rpc.RoleAdmin, and fails with FailedPrecondition if the call is not a dead letter.
func (q *Queue) Retry(ctx context.Context, id string) error {
	_, err := invoke(ctx, q, methods.Retry, &queuerpc.CallRequest{ID: id})
	return err
}

// Drop deletes a dead letter, or cancels and deletes a pending call. Its id can then be used again.
// Drop needs rpc.RoleAdmin, and fails with FailedPrecondition if the call is done.
func (q *Queue) Drop(ctx context.Context, id string) error {
	_, err := invoke(ctx, q, methods.Drop, &queuerpc.CallRequest{ID: id})
	return err
}
