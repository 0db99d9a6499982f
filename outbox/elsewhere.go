package outbox

import (
	"context"
	"sync"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// Remote returns a queue for programs without a box, such as clients. Its calls are durable in the
// boxes of the nodes, with the promises of Box. The owner of a call's key keeps the call, so a call
// that is enqueued twice with one ID comes to the same box as long as the members stay the same.
// And if they change, the receiver still executes it once.
//
//	id, err := Deposit.Enqueue(ctx, outbox.Remote(client), &DepositRequest{Amount: 5}, rpc.Key("alice"))
func Remote(c rpc.Caller) rpc.Queue {
	return &remote{c: c, at: make(map[string]string)}
}

// remote is the queue that Remote returns.
//
// Invariant: at has the node that keeps each call of this queue, for the latest maxRemote at least.
type remote struct {
	c rpc.Caller

	mu        sync.Mutex
	at, older map[string]string
}

const (
	maxRemote  = 100_000
	awaitRound = 30 * time.Second // of one question for the end of a call
)

// Add implements rpc.Queue.
func (r *remote) Add(ctx context.Context, call rpc.DurableCall) (string, error) {
	req := &EnqueueRequest{
		ID: call.ID, Method: call.Method, Key: call.Key, Body: call.Body,
		Timeout: wholeMillis(call.Timeout), Metadata: call.Metadata,
	}
	if !call.NotBefore.IsZero() {
		req.Delay = max(wholeMillis(time.Until(call.NotBefore)), 0)
	}
	if call.For != nil {
		return "", rpc.Errorf(rpc.PermissionDenied, "a durable call through a node is its caller's own; rpc.OnBehalf is for members").MarkNotExecuted(true)
	}
	var by string
	reply, err := EnqueueMethod.Call(ctx, r.c, req, rpc.Key(call.Key), rpc.Answered(&by))
	if err != nil {
		return "", err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.at) >= maxRemote {
		r.at, r.older = make(map[string]string), r.at
	}
	r.at[reply.ID] = by
	return reply.ID, nil
}

// Await implements rpc.Queue.
func (r *remote) Await(ctx context.Context, id string) (rpc.DurableOutcome, error) {
	by, err := r.find(ctx, id)
	for err == nil {
		var reply *AwaitReply
		if reply, err = AwaitMethod.Call(ctx, r.c, &AwaitRequest{ID: id}, rpc.Peer(by), rpc.Timeout(awaitRound)); err == nil {
			out := rpc.DurableOutcome{Reply: reply.Reply}
			if reply.Code != 0 {
				out = rpc.DurableOutcome{Err: rpc.Errorf(rpc.Code(reply.Code), "%s", reply.Message)}
			}
			return out, nil
		}
		if ctx.Err() == nil && rpc.CodeOf(err) == rpc.DeadlineExceeded {
			err = nil // the call goes on, and so does the wait
		}
	}
	return rpc.DurableOutcome{}, err
}

// find returns the node that keeps a call.
func (r *remote) find(ctx context.Context, id string) (string, error) {
	r.mu.Lock()
	by := r.at[id]
	if by == "" {
		by = r.older[id]
	}
	r.mu.Unlock()
	if by != "" {
		return by, nil
	}
	answers, err := ShowMethod.Gather(ctx, r.c, &ShowRequest{ID: id})
	if err != nil {
		return "", err
	}
	for _, a := range answers {
		if a.Err == nil {
			return a.Peer, nil
		}
	}
	return "", rpc.Errorf(rpc.NotFound, "no node that answers keeps a durable call %.128q", id)
}
