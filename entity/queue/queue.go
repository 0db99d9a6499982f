// Package queue inspects and manages messages. A message is a call that rpc.Method.Send has put into the
// cluster's store. It is retried until it succeeds or becomes a dead letter.
//
//	id, err := Deposit.Send(ctx, n, &DepositRequest{Amount: 5}, rpc.Key("alice"))
//	message, err := queue.New(n).Show(ctx, id)
//
// A durable entity applies a message exactly once. Any other handler receives it at least once; see CallID. At
// least one node needs a store: see entity.WithStore and
// https://github.com/meshnode/meshnode/blob/main/docs/how-to/send-messages.md.
package queue

import (
	"context"
	"slices"

	"github.com/meshnode/meshnode/internal/call/messages"
	"github.com/meshnode/meshnode/internal/entityclient/queuerpc"
	"github.com/meshnode/meshnode/rpc"
)

var methods = queuerpc.Declare[Message, Query, Page, Status]()

// Queue manages the messages of a cluster. It is safe for concurrent use, and any Queue of a cluster can answer
// for any message.
//
// Errors are *rpc.Error: Unimplemented if no node has a store, Unavailable or DeadlineExceeded if
// the store is down, ResourceExhausted if it is full, and NotFound for an id that is unknown,
// dropped or past its retention.
type Queue struct{ caller rpc.Caller }

// New returns a queue that reaches the store through c, which is a node or a client. A node with a
// store uses its own. Otherwise the queue calls any node that has one.
func New(c rpc.Caller) *Queue { return &Queue{caller: c} }

// Reason says in one line why the message is pending or dead. It is empty if the message is done.
func (m *Message) Reason() string {
	switch {
	case m.State == Done:
		return ""
	case m.Code != rpc.OK:
		return (&rpc.Error{Code: m.Code, Message: m.Error}).Error()
	}
	return messages.PendingReason(m.Blocked, m.Attempts, m.Due)
}

// Show returns a message with its request and reply. It needs rpc.RoleRead.
func (q *Queue) Show(ctx context.Context, id string) (*Message, error) {
	return methods.Show.Call(ctx, q.caller, &messages.Ref{ID: id})
}

// List returns a page of messages and timers. It needs rpc.RoleRead.
func (q *Queue) List(ctx context.Context, query Query) (*Page, error) {
	page, err := methods.List.Call(ctx, q.caller, &query)
	if err == nil && query.Caller != "" { // Nodes do not filter by it.
		page.Messages = slices.DeleteFunc(page.Messages, func(m Message) bool { return m.Caller != query.Caller })
	}
	return page, err
}

// Select returns the ids of all messages that match query, for Retry or Drop. It ignores After and Limit, and
// skips dropped messages, and pending timers, which belong to their entities.
// Dead letters come oldest first, so that retries
// keep their order. Pending messages come newest first, so that dropping one does not release the next.
func (q *Queue) Select(ctx context.Context, query Query) (ids []string, err error) {
	if query.State == "" {
		return nil, rpc.Errorf(rpc.InvalidArgument, "a filter needs a state")
	}
	for query.After, query.Limit = 0, 1000; ; {
		page, err := q.List(ctx, query)
		if err != nil {
			return nil, err
		}
		for _, message := range page.Messages {
			if !message.Dropped && (message.Timer == "" || message.State == Dead) {
				ids = append(ids, message.ID)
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

// Status counts the pending messages and the dead letters. It needs rpc.RoleRead.
func (q *Queue) Status(ctx context.Context) (*Status, error) {
	return methods.Status.Call(ctx, q.caller, nil)
}

// Cancel makes a pending message a dead letter, and returns it. A durable entity then does not apply
// it. Any other handler may have run, or still be running, unless Attempts is 0. Cancel needs
// rpc.RoleAdmin, and fails with FailedPrecondition if the message is not pending.
//
// A message with a ReplyTo is deleted instead, and its sender gets the error Canceled.
func (q *Queue) Cancel(ctx context.Context, id string) (*Message, error) {
	return methods.Cancel.Call(ctx, q.caller, &messages.Ref{ID: id})
}

// Retry sends a dead letter again, behind the pending messages to its key and with a new timeout.
// It needs rpc.RoleAdmin, and fails with FailedPrecondition if the message is not a dead letter.
func (q *Queue) Retry(ctx context.Context, id string) error {
	_, err := methods.Retry.Call(ctx, q.caller, &messages.Ref{ID: id})
	return err
}

// Drop deletes a dead letter, or cancels and deletes a pending message. Its id can then be used again.
// Of a delivered message, it deletes the request and the reply, but keeps the id, so that a retry of its sender
// fails with FailedPrecondition instead of running again. Drop needs rpc.RoleAdmin.
func (q *Queue) Drop(ctx context.Context, id string) error {
	_, err := methods.Drop.Call(ctx, q.caller, &messages.Ref{ID: id})
	return err
}
