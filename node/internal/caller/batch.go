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
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

// A batch has no retry loop of its own. Its items take up to two steps, and each request is an ordinary clientCall:
//
//  1. A request for many keys makes one attempt at their owner (batchrequest.go). The owner runs the items that it may serve
//     at once, and redirects the others (server/batch.go). So no healthy key waits for another.
//  2. The remaining items are grouped by their owner and their first fallback owner. Each group is a keyed call for its first
//     key, with the redirects, waits, failover and retries of that key. It inherits the earlier attempts. The node that serves it
//     also runs the other items that it may serve in the same role, and redirects the rest. Those repeat this step in smaller groups.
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
	IsDirect bool // requests may go straight to the owners; otherwise each key is a group of the second step
	// SendKeyed makes a keyed call, and adds its attempts to the history. Its error says whether the call may have been executed.
	SendKeyed func(context.Context, *rpc.Call, *History) error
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
	send := func(request []*batchItem) { b.spawn(func() { b.sendToOwner(ctx, owner, request) }) }
	if owner != "" && b.countFitting(items) == len(items) {
		send(items)
		return
	}
	var request []*batchItem
	var size int
	for _, ofKey := range groupByKey(items) {
		if owner == "" || len(ofKey) > batch.MaxItems || sizeOf(ofKey) > b.limit {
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

// spawn runs f on a reused goroutine, because growing a new stack costs as much as a dozen items.
func (b *batchCall) spawn(f func()) {
	b.requests.Add(1)
	b.caller.workers.Go(func() {
		defer b.requests.Done()
		f()
	})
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
	b.regroup(ctx, remaining, past, len(remaining))
}

// regroup starts the second step for the rest of one request. A group takes no further key once it has maxItems.
func (b *batchCall) regroup(ctx context.Context, items []*batchItem, past History, maxItems int) {
	b.caller.stats.AddN(stats.RegroupedItems, uint64(len(items)))
	placement := b.caller.router.View().Of(b.call.Spec.ServiceID())
	groups := map[[2]string][]*batchItem{}
	for _, ofKey := range groupByKey(items) {
		var owners [2]string
		copy(owners[:], placement.Owners(placement.Table.Partition(ofKey[0].key), routing.MaxOwners))
		groups[owners] = append(groups[owners], ofKey...)
		if len(groups[owners]) >= maxItems {
			b.startKeyed(ctx, groups[owners], past)
			delete(groups, owners)
		}
	}
	for _, group := range groups {
		b.startKeyed(ctx, group, past)
	}
}

// startKeyed takes the second step for a group. The items of several keys must fit into one request.
func (b *batchCall) startKeyed(ctx context.Context, items []*batchItem, past History) {
	b.keyedSlots <- struct{}{}
	b.spawn(func() {
		var redirected []*batchItem
		latest := past
		for rest := items; len(rest) > 0; {
			next := rest[:b.countFitting(rest)]
			rest = rest[len(next):]
			latest = past
			redirected = b.sendKeyed(ctx, next, &latest)
		}
		<-b.keyedSlots
		if len(redirected) > 0 { // Halving them bounds the rounds, even if each serves only its first key.
			b.regroup(ctx, redirected, latest, (len(redirected)+1)/2)
		}
	})
}

// sendKeyed makes one call for the key of the first item. That key's items always get their outcome.
func (b *batchCall) sendKeyed(ctx context.Context, items []*batchItem, past *History) (redirected []*batchItem) {
	key := items[0].key
	call := b.newRequest(items, rpc.Dest{Kind: rpc.ToKey, Key: key})
	past.applyTo(call)
	before := *past
	err := b.route.SendKeyed(ctx, call, past)
	past.isReached = call.Spec.Idempotent() // A contact node does not report its retries.
	return slices.DeleteFunc(record(items, call, err, before), func(item *batchItem) bool {
		if item.key == key {
			item.err = dispatch.MarkNotExecuted(rpc.Errorf(rpc.InvalidArgument, "an item of %s has another key than %.128q on node %s; "+
				"the key function must use only fields that are sent, and be the same everywhere", call.Spec.Name(), key, call.Peer), !before.isReached)
		}
		return item.err != nil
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

// record stores the result of a request in its items, and returns those that the server has redirected.
func record(items []*batchItem, call *rpc.Call, err error, past History) (redirected []*batchItem) {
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
		case answers[i][0] == batch.Redirected:
			redirected = append(redirected, item)
			continue
		default:
			item.answer = answers[i]
		}
		item.peer = call.Peer
		item.isRetried = past.isReached
	}
	return redirected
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
