package delivery

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/observability/ratelog"
	"github.com/meshnode/meshnode/internal/storage/storeclient"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/store"
)

const (
	// lease is how long other nodes skip a claimed message. It delays the messages of a node that
	// has crashed.
	lease = 5 * time.Second
	// idlePoll is the longest time between claims. It bounds how late this node notices a message
	// that another node has stored.
	idlePoll = time.Second
	// batchGap is the shortest pause between claims. Messages that become due meanwhile share their
	// claim and their commits, whose fixed cost far exceeds that of one more message.
	batchGap = 20 * time.Millisecond
	// busyGap replaces batchGap after a claim that was full, or whose messages may block others.
	busyGap = time.Millisecond
	// drainGrace is how long a node that leaves waits for its deliveries before it cancels them,
	// and then again for the store to record their outcomes.
	drainGrace = 5 * time.Second
)

// dispatcher claims due messages and delivers each on its own goroutine.
//
// Invariant: each claimed message holds a slot and counts in deliveries until its outcome is
// recorded. Only run adds to deliveries, and it closes stopped when it returns.
type dispatcher struct {
	node     *node.Node
	store    *storeclient.Client
	catalog  *entityrpc.Catalog
	slots    *slots
	policies *policies
	stats    stats

	backlogs      backlogs
	followerBytes atomic.Int64 // see maxFollowerBytes

	log, deadLog zerolog.Logger // rate-limited separately, so that retries do not hide dead letters

	ctx         context.Context // of store operations; done when the node closes
	calls       context.Context // of attempts; also done when a drain aborts them
	cancelCalls context.CancelFunc
	claims      context.Context // also done when a drain begins
	stopClaims  context.CancelFunc

	unblocked  chan struct{} // receives a value after the delivery of an ordered message
	backlogged chan struct{} // receives it instead if more messages probably wait behind it
	stopped    chan struct{}
	deliveries sync.WaitGroup
}

func newDispatcher(ctx context.Context, n *node.Node, c *storeclient.Client, catalog *entityrpc.Catalog) *dispatcher {
	d := &dispatcher{
		node: n, store: c, slots: newSlots(), catalog: catalog, policies: &policies{node: n, catalog: catalog}, ctx: ctx,
		log: ratelog.Limit(n.Logger(), 2), deadLog: ratelog.Limit(n.Logger(), 10),
		unblocked: make(chan struct{}, 1), backlogged: make(chan struct{}, 1), stopped: make(chan struct{}),
	}
	d.calls, d.cancelCalls = context.WithCancel(d.ctx)
	d.claims, d.stopClaims = context.WithCancel(d.ctx)
	return d
}

// run claims messages until the node begins to stop.
func (d *dispatcher) run() {
	defer close(d.stopped)
	var upSince time.Time // see failure.upSince
	var cursor string
	for d.awaitCapacity() {
		d.store.TakeEarliest() // the claim covers all earlier commits
		limit := d.slots.free()
		claims, err := d.store.Claim(d.claims, store.ClaimRequest{Limit: limit, DefaultKindLimit: limit, Lease: lease, Cursor: cursor})
		if err != nil { // the client has logged it
			upSince = time.Time{}
			select {
			case <-time.After(idlePoll):
			case <-d.node.Stopping():
				return
			}
			continue
		}
		cursor = claims.Cursor
		if upSince.IsZero() {
			upSince = claims.Now
		}
		for i := range claims.Messages {
			a := &attempt{dispatcher: d, call: d.calls, message: claims.Messages[i], upSince: upSince}
			release, congested := d.slots.acquire(a.message.Target)
			d.deliveries.Go(func() {
				defer release()
				a.run(congested)
			})
		}
		gap, wait := batchGap, idlePoll
		if len(claims.Messages) == limit || slices.ContainsFunc(claims.Messages, func(m store.Message) bool { return m.Ordered }) {
			gap = busyGap
		}
		if !claims.Next.IsZero() {
			wait = min(wait, claims.Next.Sub(claims.Now))
		}
		d.sleep(gap, wait)
	}
}

// awaitCapacity waits until the node is ready and has a free slot. It returns false if the node is
// stopping.
func (d *dispatcher) awaitCapacity() bool {
	for {
		changed := d.node.Changed()
		if ready, _ := d.node.Ready(); ready && d.slots.free() > 0 {
			return true
		}
		select {
		case <-changed:
		case <-d.slots.freed:
		case <-d.node.Stopping():
			return false
		}
	}
}

// sleep waits for at least gap, and then until a message may be deliverable or wait has passed. A target with
// a backlog needs one claim after another, so it waits only for busyGap.
func (d *dispatcher) sleep(gap, wait time.Duration) {
	until := time.Now().Add(wait)
	pause.For(d.ctx, busyGap)
	timer := time.NewTimer(gap - busyGap)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-d.backlogged:
		return
	case <-d.ctx.Done():
	}
	timer.Reset(time.Until(until))
	for {
		select {
		case <-d.store.Sent():
			if due := d.store.TakeEarliest(); !due.IsZero() && due.Before(until) {
				until = due
				timer.Reset(time.Until(until))
			}
			continue
		case <-timer.C:
		case <-d.unblocked:
		case <-d.backlogged:
		case <-d.node.Stopping():
		}
		return
	}
}

// drain lets the deliveries finish, and then cancels the rest, which releases their messages.
func (d *dispatcher) drain(ctx context.Context) {
	d.stopClaims()
	finished := make(chan struct{})
	go func() {
		defer close(finished)
		<-d.stopped
		d.deliveries.Wait()
	}()
	grace := drainGrace
	if deadline, ok := ctx.Deadline(); ok {
		grace = min(grace, time.Until(deadline)/3)
	}
	for range 2 {
		select {
		case <-finished:
		case <-ctx.Done():
		case <-time.After(grace):
		}
		d.cancelCalls()
	}
}
