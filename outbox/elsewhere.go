package outbox

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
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
	lastRound  = time.Second      // at most this long before its deadline, a wait asks what holds the call up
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
		return "", dispatch.MarkNotExecuted(rpc.Errorf(rpc.PermissionDenied, "a durable call through a node is its caller's own; rpc.OnBehalf is for members"), true)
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

// Await implements rpc.Queue. It follows a call that a leaving node passes on to another. If
// the deadline of ctx passes, the error says what held the call up a moment before.
func (r *remote) Await(ctx context.Context, id string) (out rpc.DurableOutcome, err error) {
	r.mu.Lock()
	by := cmp.Or(r.at[id], r.older[id])
	r.mu.Unlock()
	for {
		if by != "" {
			if out, err = r.awaitAt(ctx, by, id); err == nil {
				return out, nil
			}
			if code := rpc.CodeOf(err); code != rpc.NotFound && code != rpc.Unavailable {
				break
			}
		}
		next, missing := r.find(ctx, id)
		if err = cmp.Or(missing, err); missing != nil || next == by {
			break
		}
		by = next
	}
	return out, dispatch.MarkNotExecuted(rpc.AsError(err), false) // only the question has failed, not the call
}

// awaitAt waits for the end of a call at the node that keeps it. It asks for the reason shortly
// before the deadline of ctx, because no time is left afterwards.
func (r *remote) awaitAt(ctx context.Context, node, id string) (rpc.DurableOutcome, error) {
	deadline, bounded := ctx.Deadline()
	if !bounded {
		return r.waitAt(ctx, node, id)
	}
	last := min(time.Until(deadline)/4, lastRound)
	early, cancel := context.WithDeadline(ctx, deadline.Add(-last))
	defer cancel()
	out, err := r.waitAt(early, node, id)
	if rpc.CodeOf(err) != rpc.DeadlineExceeded {
		return out, err
	}
	why := r.holdUp(ctx, node, id, last/2)
	if out, err = r.waitAt(ctx, node, id); err != nil && ctx.Err() != nil && why != "" {
		err = pendingError(err, why)
	}
	return out, err
}

// holdUp returns what holds a call up, or "" if the node does not say so within the time.
func (r *remote) holdUp(ctx context.Context, node, id string, within time.Duration) string {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	info, err := ShowMethod.Call(ctx, r.c, &ShowRequest{ID: id}, rpc.Peer(node))
	if err != nil || info.State != pending.String() && info.State != laterState {
		return ""
	}
	return info.Reason
}

// waitAt asks a node for the end of a call, round after round, until ctx ends.
func (r *remote) waitAt(ctx context.Context, node, id string) (rpc.DurableOutcome, error) {
	for {
		reply, err := AwaitMethod.Call(ctx, r.c, &AwaitRequest{ID: id}, rpc.Peer(node), rpc.Timeout(awaitRound))
		switch {
		case ctx.Err() == nil && rpc.CodeOf(err) == rpc.DeadlineExceeded: // the call goes on, and so does the wait
		case err != nil:
			return rpc.DurableOutcome{}, err
		case reply.Code != 0:
			return rpc.DurableOutcome{Err: rpc.Errorf(rpc.Code(reply.Code), "%s", reply.Message)}, nil
		default:
			return rpc.DurableOutcome{Reply: reply.Reply}, nil
		}
	}
}

// find returns the node that keeps a call. The error is NotFound only if all live members say so.
func (r *remote) find(ctx context.Context, id string) (string, error) {
	answers, err := ShowMethod.Gather(ctx, r.c, &ShowRequest{ID: id})
	if err != nil {
		return "", err
	}
	err = rpc.Errorf(rpc.NotFound, "no live member keeps a durable call %.128q", id)
	for _, a := range answers {
		switch code := rpc.CodeOf(a.Err); code {
		case rpc.OK:
			return a.Peer, nil
		case rpc.NotFound, rpc.Unimplemented:
		default:
			err = rpc.Errorf(code, "node %s may keep the durable call %.128q: %v", a.Peer, id, a.Err)
		}
	}
	return "", err
}
