package delivery

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

const (
	// These limit the memory for the followers of one batch, and for all of a node.
	maxBatchBytes, maxFollowerBytes = 8 << 20, 64 << 20
	// followerOverhead is about the memory that a call needs beside its message.
	followerOverhead = 16 << 10
	// listSlack allows for the timers and delayed messages that are listed among the followers.
	listSlack = 32
)

// batchPlace is the place of an attempt in a batch: a claimed message to a durable entity, and its followers,
// which are blocked behind it. Each is a call of its own. They are sent concurrently, and the entity restores
// their order (see queuerpc.Receipt). Followers are leased and marked as Claimed, so a crash makes suspects of
// them all, which are then delivered one by one.
//
// Invariant: a failure counts against a follower only if its predecessor was consumed.
type batchPlace struct {
	batch          uint64
	index          int
	previous, next *attempt           // nil at the ends
	cancel         context.CancelFunc // of a follower's call
	settled        chan struct{}      // closed when consumed and loss are final; nil without next
	consumed       bool
}

// deliverOrdered delivers an ordered message, with followers if its target has a backlog.
func (a *attempt) deliverOrdered(header *Header) {
	size := a.backlogs.batchSize(&a.message)
	if size > 1 {
		ctx, cancel := context.WithTimeout(a.claims, lease/3)
		listed, reserved := a.listFollowers(ctx, size-1)
		defer a.followerBytes.Add(-reserved)
		if len(listed) > 0 && a.leaseFollowers(ctx, listed) {
			a.link(listed)
		}
		cancel()
	}
	past, began := pastBatch{began: a.store.Now()}, time.Now()
	var followers sync.WaitGroup
	for f := a.next; f != nil; f = f.next {
		followers.Go(func() {
			defer f.cancel()
			header, _ := headerOf(&f.message) // listFollowers has checked it
			f.deliver(header)
		})
	}
	a.deliver(header)
	followers.Wait()
	for f := a; f != nil; f = f.next {
		if past.sent++; f.consumed {
			past.consumed++
		}
	}
	past.took = time.Since(began)
	if a.backlogs.record(a.message.Target, past); size > 0 {
		signal(a.backlogged)
	} else {
		signal(a.unblocked)
	}
}

// isBatchable reports whether m calls a method of a durable kind, and has never failed. Any other handler
// completes no messages, so after a crash it would get the whole batch again, out of order. kind may be nil.
func isBatchable(m *store.Message, kind *entityrpc.Kind) bool {
	method, declared := kind.Find(m.Method)
	_, err := dispatch.Untyped(m.Method)
	return declared && err == nil && kind.Durable && !method.Query && !m.Claimed && m.Code == 0 && m.Crashes == 0
}

// listFollowers selects up to limit followers, and adds their size to followerBytes.
func (a *attempt) listFollowers(ctx context.Context, limit int) (followers []*attempt, reserved int64) {
	head := &a.message
	kind := a.catalog.KindOf(ctx, head.Method)
	if !isBatchable(head, kind) {
		return nil, 0
	}
	page, err := a.store.Messages(ctx, store.MessageQuery{Status: store.Pending, Target: &head.Target, After: head.Seq, Limit: limit + listSlack})
	for i := 0; err == nil && i < len(page) && len(followers) < limit; i++ {
		m := &page[i]
		if !m.Ordered {
			continue
		}
		header, err := headerOf(m)
		size := int64(followerOverhead + len(m.Header) + header.Size)
		if err != nil || header.Size == 0 || !isBatchable(m, kind) || reserved+size > maxBatchBytes {
			break
		}
		if a.followerBytes.Add(size) > maxFollowerBytes {
			a.followerBytes.Add(-size)
			break
		}
		m.Attempts++ // as a claim would
		followers, reserved = append(followers, &attempt{dispatcher: a.dispatcher, message: *m, upSince: a.upSince}), reserved+size
	}
	return followers, reserved
}

// leaseFollowers loads the bodies of the followers, and keeps other nodes from claiming them once they are
// unblocked. It fails if any message of the batch is no longer pending.
func (a *attempt) leaseFollowers(ctx context.Context, followers []*attempt) bool {
	reads, updates := make([]store.Read, len(followers)), []store.Update{a.renewal()}
	for i, f := range followers {
		reads[i] = store.Read{Type: store.ReadMessage, Entity: f.message.Target, ID: f.message.ID}
		updates = append(updates, f.renewal())
	}
	values, err := a.store.LoadAll(ctx, reads)
	if err != nil {
		return false
	}
	for i, v := range values {
		if v.Message == nil || v.Message.NextAttempt.After(v.Now) {
			return false
		}
		followers[i].message.Body = v.Message.Body
	}
	return a.commitTxn(store.Txn{Updates: updates}) == nil
}

// link makes a batch of a and its followers.
func (a *attempt) link(followers []*attempt) {
	a.batch = rand.Uint64() //nolint:forbidigo // an id, which must differ between processes with the same seed
	last := a
	for i, f := range followers {
		f.batch, f.index, f.previous = a.batch, i+1, last
		f.call, f.cancel = context.WithCancel(a.calls)
		last.next, last.settled = f, make(chan struct{})
		last = f
	}
}

// settle passes the result of the attempt's call on to its batch. It reports whether the call has failed
// before it was the message's turn.
func (a *attempt) settle(call *rpc.Call, err error) (bystander bool) {
	a.consumed = err == nil && outbound.Consumed(call)
	if a.next != nil {
		defer close(a.settled)
		if !a.consumed { // the entity may not have seen this call, and would let the next one wait
			a.next.cancel()
		}
	}
	switch {
	case err == nil || a.previous == nil:
		return false
	case errors.Is(err, rpc.Aborted) && rpc.AsError(err).RetryAfter == 0:
		return true
	}
	if <-a.previous.settled; a.previous.loss.Exited.Load() { // the cancellation may have hidden it from this call
		a.loss.Exited.Store(true)
	}
	return !a.previous.consumed
}
