package outbox

import (
	"context"
	"math"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// The methods that a node with a box serves, for programs that have no box of their own. They use
// the box of a daemon through these methods.
var (
	// EnqueueMethod enqueues a call in the node's box.
	EnqueueMethod = rpc.NewMethod[EnqueueRequest, EnqueueReply]("outbox.Enqueue", rpc.Unlimited())
	// AwaitMethod waits for the end of a call.
	AwaitMethod = rpc.NewMethod[AwaitRequest, AwaitReply]("outbox.Await", rpc.Idempotent(), rpc.Unlimited(), rpc.Requires(rpc.RoleRead))
	// StatusMethod returns the state of the box.
	StatusMethod = rpc.NewMethod[StatusRequest, Status]("outbox.Status", rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
	// ListMethod lists calls.
	ListMethod = rpc.NewMethod[ListRequest, ListReply]("outbox.List", rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
	// ShowMethod returns one call with its request and reply.
	ShowMethod = rpc.NewMethod[ShowRequest, CallInfo]("outbox.Show", rpc.Idempotent(), rpc.Requires(rpc.RoleRead))
	// DecideMethod retries or drops a dead letter, or cancels a pending call.
	DecideMethod = rpc.NewMethod[DecideRequest, DecideReply]("outbox.Decide", rpc.Requires(rpc.RoleAdmin))
)

type (
	// EnqueueRequest is a rpc.DurableCall.
	EnqueueRequest struct {
		ID       string       `json:"id,omitempty"`
		Method   string       `json:"method"`
		Key      string       `json:"key"`
		Body     []byte       `json:"body"`
		Timeout  int64        `json:"timeout_ms,omitempty"`
		Delay    int64        `json:"delay_ms,omitempty"` // until the call is due
		Metadata rpc.Metadata `json:"metadata,omitempty"`
	}
	// EnqueueReply confirms that the call is on disk.
	EnqueueReply struct {
		ID string `json:"id"`
	}
	// AwaitRequest names a call.
	AwaitRequest struct {
		ID string `json:"id"`
	}
	// AwaitReply is the end of a call. Code is 0 if it was executed.
	AwaitReply struct {
		Code    uint64 `json:"code"`
		Message string `json:"message,omitempty"`
		Reply   []byte `json:"reply,omitempty"`
	}
	// StatusRequest is empty.
	StatusRequest struct{}
	// ListRequest asks for calls in a state (pending, later, done or dead; empty: all). It gets at
	// most Limit (0: 1000), the oldest first.
	ListRequest struct {
		State string `json:"state,omitempty"`
		Limit int    `json:"limit,omitempty"`
	}
	// ListReply has the calls.
	ListReply struct {
		Calls []CallInfo `json:"calls"`
	}
	// ShowRequest names a call.
	ShowRequest struct {
		ID string `json:"id"`
	}
	// DecideRequest names a dead letter to Retry or Drop, or a pending call to Cancel. Exactly one
	// of them must be set.
	DecideRequest struct {
		ID     string `json:"id"`
		Retry  bool   `json:"retry,omitempty"`
		Drop   bool   `json:"drop,omitempty"`
		Cancel bool   `json:"cancel,omitempty"`
	}
	// DecideReply has the cancelled call, if the request was to cancel one.
	DecideReply struct {
		Canceled *CallInfo `json:"canceled,omitempty"`
	}
)

// listLimit bounds the reply of ListMethod.
const listLimit = 1000

// serve registers the methods.
func (b *Box) serve(r rpc.Registrar) {
	EnqueueMethod.Handle(r, func(ctx context.Context, req *EnqueueRequest) (*EnqueueReply, error) {
		call := rpc.DurableCall{
			ID: req.ID, Method: req.Method, Key: req.Key, Body: req.Body, Metadata: req.Metadata,
			Timeout: millis(req.Timeout),
		}
		if req.Delay > 0 {
			call.NotBefore = time.Now().Add(millis(req.Delay))
		}
		if info, ok := rpc.InfoFrom(ctx); ok {
			who := info.Caller
			call.For = &who
		}
		id, err := b.Add(ctx, call)
		return &EnqueueReply{ID: id}, err
	})
	AwaitMethod.Handle(r, func(ctx context.Context, req *AwaitRequest) (*AwaitReply, error) {
		out, err := b.Await(ctx, req.ID)
		reply := &AwaitReply{Reply: out.Reply}
		if out.Err != nil {
			e := rpc.AsError(out.Err)
			reply.Code, reply.Message = uint64(e.Code), e.Message
		}
		return reply, err
	})
	StatusMethod.Handle(r, func(context.Context, *StatusRequest) (*Status, error) {
		s := b.Status()
		return &s, nil
	})
	ListMethod.Handle(r, func(_ context.Context, req *ListRequest) (*ListReply, error) {
		limit := req.Limit
		if limit <= 0 || limit > listLimit {
			limit = listLimit
		}
		return &ListReply{Calls: b.List(limit, func(l CallInfo) bool { return req.State == "" || l.State == req.State })}, nil
	})
	ShowMethod.Handle(r, func(_ context.Context, req *ShowRequest) (*CallInfo, error) {
		l, err := b.Show(req.ID)
		return &l, err
	})
	DecideMethod.Handle(r, b.decide)
}

// millis returns n milliseconds, but at least 0 and at most the longest duration there is.
func millis(n int64) time.Duration {
	return time.Duration(min(max(n, 0), math.MaxInt64/int64(time.Millisecond))) * time.Millisecond
}

// wholeMillis returns the milliseconds in d, rounded up.
func wholeMillis(d time.Duration) int64 {
	n := int64(d / time.Millisecond)
	if d%time.Millisecond > 0 {
		n++
	}
	return n
}

// decide carries out an operator's decision.
func (b *Box) decide(ctx context.Context, req *DecideRequest) (*DecideReply, error) {
	switch {
	case req.Retry && !req.Drop && !req.Cancel:
		return &DecideReply{}, b.sender.retry(ctx, req.ID)
	case req.Drop && !req.Retry && !req.Cancel:
		return &DecideReply{}, b.sender.drop(ctx, req.ID)
	case req.Cancel && !req.Retry && !req.Drop:
		l, err := b.Cancel(ctx, req.ID)
		return &DecideReply{Canceled: &l}, err
	}
	return nil, rpc.Errorf(rpc.InvalidArgument, "want one of retry, drop and cancel")
}
