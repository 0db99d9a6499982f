package caller

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/meshnode/meshnode/internal/call/batch"
	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/internal/call/visibility"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

// A batch has no retry loop of its own. Its items take at most two steps, each of which is an ordinary clientCall:
//
//  1. A request for many keys makes one attempt at their owner (batchrequest.go). The owner runs the items that it may serve
//     at once, and returns the others (server/batch.go). So no item waits for another key's partition.
//  2. The items of each key that remains are one keyed call, with its redirects, waits, failover and retries. It inherits
//     the attempts of the first step.
//
// The items of a key share a request. If they do not fit into one, they skip the first step, and are sent in order.

const (
	// maxRequestBytes limits a request with several items, so that it does not hold up the other calls of its connection.
	maxRequestBytes = 256 << 10
	// maxKeyedCalls limits the keyed calls of one batch that are in flight.
	maxKeyedCalls = 1024
)

// IsBatch reports whether a call belongs to an rpc.BatchMethod.
func IsBatch(call *rpc.Call) bool { return rpcstate.OfSpec(call.Spec).Batch != nil }

// BatchRoute is what differs between the batches of nodes and clients.
type BatchRoute struct {
	IsDirect bool // requests may go straight to the owners; otherwise all items skip the first step
	// SendKeyed makes a keyed call. Its error says whether the call may have been executed.
	SendKeyed func(context.Context, *rpc.Call, History) error
}

// batchCall is one call of a batch method.
//
// Invariant: one goroutine at a time owns an item, and with it all items of the same key.
type batchCall struct {
	caller *Caller
	call   *rpc.Call
	method *batch.Method
	route  BatchRoute
	limit  int // of a request, in bytes

	requests   sync.WaitGroup
	keyedSlots chan struct{}
}

// batchItem has its outcome once it has an answer or an error.
type batchItem struct {
	key  string
	body []byte

	peer      string
	answer    []byte // an entry of a reply, not empty
	err       error
	isRetried bool // an attempt before the final one may have executed it
}

// Batch sends the items of call.Req, and sets call.Reply once all have an outcome.
func (c *Caller) Batch(ctx context.Context, call *rpc.Call, route BatchRoute) error {
	b := &batchCall{
		caller: c, call: call, method: rpcstate.OfSpec(call.Spec).Batch, route: route,
		limit: min(maxRequestBytes, c.codec.Limit), keyedSlots: make(chan struct{}, maxKeyedCalls),
	}
	reqs, ok := b.method.Requests(call.Req)
	if !ok {
		return finalError(call, rpc.Errorf(rpc.InvalidArgument, "%s is a batch method, and cannot send a %T", call.Spec.Name(), call.Req))
	}
	deadline, _, _ := rpcwire.DeadlineOf(ctx, call, c.cfg.Calls.Timeout, c.router.Started)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()

	items := b.encode(reqs)
	for owner, owned := range b.groupByOwner(items) {
		b.start(ctx, owner, owned)
	}
	b.requests.Wait()
	call.Reply = b.method.TypedResults(b.decode(items))
	return nil
}

// encode fails the items that cannot be sent.
func (b *batchCall) encode(reqs []any) []batchItem {
	items := make([]batchItem, len(reqs))
	var buffer batch.Buffer
	for i, req := range reqs {
		item := &items[i]
		failed := b.caller.guard.Try("key function or encoder", b.call.Spec.Name(), func() (err error) {
			if item.key = b.method.Key(req); len(item.key) > wire.MaxKey {
				return rpc.Errorf(rpc.InvalidArgument, "a key of %d bytes; want at most %d", len(item.key), wire.MaxKey)
			}
			item.body, err = b.method.Request.Encode(buffer.Next(), req, b.caller.codec.EncodeLimit())
			buffer.Keep(item.body)
			return err
		})
		if failed != nil {
			item.err = visibility.Hide(dispatch.MarkNotExecuted(failed, true))
		}
	}
	return items
}

// groupByOwner returns the items without an outcome, in their order. Those without a known owner have the empty name.
func (b *batchCall) groupByOwner(items []batchItem) map[string][]*batchItem {
	v := b.caller.router.View()
	table := v.Of(b.call.Spec.ServiceID()).Table
	groups := map[string][]*batchItem{}
	for i := range items {
		var owner string
		if b.route.IsDirect && v.Ready {
			_, owner = table.Lookup(items[i].key)
		}
		if items[i].err == nil {
			groups[owner] = append(groups[owner], &items[i])
		}
	}
	return groups
}

// start packs the items of one owner into requests, and starts those.
func (b *batchCall) start(ctx context.Context, owner string, items []*batchItem) {
	send := func(request []*batchItem) { b.requests.Go(func() { b.sendToOwner(ctx, owner, request) }) }
	if owner != "" && b.countFitting(items) == len(items) {
		send(items)
		return
	}
	var request []*batchItem
	var size int
	for _, ofKey := range groupByKey(items) {
		if owner == "" || b.countFitting(ofKey) < len(ofKey) {
			b.startKeyed(ctx, ofKey, History{})
			continue
		}
		if size += sizeOf(ofKey); size > b.limit || len(request)+len(ofKey) > batch.MaxItems {
			send(request)
			request = nil
			size = sizeOf(ofKey)
		}
		request = append(request, ofKey...)
	}
	if len(request) > 0 {
		send(request)
	}
}

// countFitting returns how many of the first items fit into one request. That is at least one.
func (b *batchCall) countFitting(items []*batchItem) int {
	count := min(len(items), batch.MaxItems)
	size := 0
	for i := range count {
		if size += sizeOf(items[i : i+1]); size > b.limit {
			return max(i, 1)
		}
	}
	return count
}

func sizeOf(items []*batchItem) (size int) {
	for _, item := range items {
		size += batch.Overhead + len(item.body)
	}
	return size
}

// groupByKey sorts items, and returns those of each key in their order.
func groupByKey(items []*batchItem) (groups [][]*batchItem) {
	slices.SortStableFunc(items, func(a, b *batchItem) int { return strings.Compare(a.key, b.key) })
	first := 0
	for i := range items {
		if i+1 == len(items) || items[i+1].key != items[i].key {
			groups = append(groups, items[first:i+1])
			first = i + 1
		}
	}
	return groups
}

// sendToOwner takes the first step, and starts the second.
func (b *batchCall) sendToOwner(ctx context.Context, owner string, items []*batchItem) {
	call := b.newRequest(items, rpc.Dest{Kind: rpc.ToPeer, Peer: owner})
	cc := clientCall{caller: b.caller, call: call, stats: b.caller.stats.Methods.OfSpec(call.Spec)}
	err := finalError(call, cc.run(ctx))
	past := cc.history()
	remaining := items
	if err != nil || call.Reply != nil {
		remaining = record(items, call, err, past)
	}
	b.caller.stats.AddN(stats.RegroupedItems, uint64(len(remaining)))
	for _, ofKey := range groupByKey(remaining) {
		b.startKeyed(ctx, ofKey, past)
	}
}

// startKeyed starts the second step for the items of one key.
func (b *batchCall) startKeyed(ctx context.Context, items []*batchItem, past History) {
	b.keyedSlots <- struct{}{}
	b.requests.Go(func() {
		defer func() { <-b.keyedSlots }()
		for len(items) > 0 {
			next := items[:b.countFitting(items)]
			items = items[len(next):]
			call := b.newRequest(next, rpc.Dest{Kind: rpc.ToKey, Key: next[0].key})
			past.applyTo(call)
			err := b.route.SendKeyed(ctx, call, past)
			for _, item := range record(next, call, err, past) {
				item.err = rpc.Errorf(rpc.Internal, "reply of %s by %s: it has returned an item of a keyed call", call.Spec.Name(), call.Peer)
			}
		}
	})
}

func (b *batchCall) newRequest(items []*batchItem, dest rpc.Dest) *rpc.Call {
	list := make(batch.List, len(items))
	for i, item := range items {
		list[i] = item.body
	}
	call := &rpc.Call{
		Spec: b.call.Spec, Dest: dest, Req: &list, Metadata: maps.Clone(b.call.Metadata),
		OwnerOnly: b.call.OwnerOnly, Priority: b.call.Priority, HasPriority: b.call.HasPriority, For: b.call.For,
	}
	rpcstate.OfCall(call).Attempts = rpcstate.OfCall(b.call).Attempts
	rpcstate.OfCall(call).Independent = rpcstate.OfCall(b.call).Independent
	return call
}

// record stores the result of a request in its items, and returns those that the server has returned.
func record(items []*batchItem, call *rpc.Call, err error, past History) (returned []*batchItem) {
	var answers batch.List
	if err == nil {
		answers = *call.Reply.(*batch.List)
		if len(answers) != len(items) || slices.ContainsFunc(answers, func(answer []byte) bool { return len(answer) == 0 }) {
			err = rpc.Errorf(rpc.Internal, "reply of %s by %s: want an answer for each of %d items", call.Spec.Name(), call.Peer, len(items))
		}
	}
	for i, item := range items {
		switch {
		case err != nil:
			item.err = visibility.Hide(err)
		case answers[i][0] == batch.Returned:
			returned = append(returned, item)
			continue
		default:
			item.answer = answers[i]
		}
		item.peer = call.Peer
		item.isRetried = past.isReached
	}
	return returned
}

// decode runs on the caller's goroutine, because a decoder may be application code.
func (b *batchCall) decode(items []batchItem) []batch.Result {
	results := make([]batch.Result, len(items))
	for i := range items {
		item, result := &items[i], &results[i]
		result.Peer = item.peer
		if result.Err = item.err; result.Err == nil {
			result.Reply, result.Err = b.decodeAnswer(item)
		}
		if result.Err == nil || !rpc.NotExecuted(result.Err) {
			rpcstate.OfCall(b.call).MarkReached()
		}
	}
	return results
}

func (b *batchCall) decodeAnswer(item *batchItem) (reply any, err error) {
	var answered *rpc.Error
	malformed := b.caller.guard.Try("decoder", b.call.Spec.Name(), func() (err error) {
		switch status, body := item.answer[0], item.answer[1:]; status {
		case batch.Succeeded:
			reply, err = b.method.Reply.Decode(body)
		case batch.Failed:
			answered, err = rpcwire.DecodeItemError(body)
		default:
			err = fmt.Errorf("the unknown status %d", status)
		}
		return err
	})
	switch {
	case malformed != nil:
		return nil, visibility.Hide(rpc.Errorf(rpc.Internal, "reply of %s by %s: %s", b.call.Spec.Name(), item.peer, malformed.Message))
	case answered != nil:
		return nil, dispatch.MarkNotExecuted(answered, rpc.NotExecuted(answered) && !item.isRetried)
	}
	return reply, nil
}
