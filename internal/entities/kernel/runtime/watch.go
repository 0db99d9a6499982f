package runtime

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/policy"
	"github.com/meshnode/meshnode/internal/entities/access/verdicts"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/kernel/backend"
	"github.com/meshnode/meshnode/internal/entities/kernel/backend/durable"
	"github.com/meshnode/meshnode/internal/entities/kernel/feed"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// A subscription compares its feed with the store at intervals that double from minFeedCheck to
	// maxFeedCheck. That finds the events which other nodes have committed: the previous owner soon
	// after a move, or a fallback owner.
	minFeedCheck = 500 * time.Millisecond
	maxFeedCheck = 30 * time.Second
	// maxFeedRetries lets a new subscription wait for the store for about half a second.
	maxFeedRetries = 7
	// takeoverWatch is how long a fallback owner serves a subscription before it is routed again.
	takeoverWatch = 2 * time.Second
	// A subscription takes up to this much from its feed for one verdict of Authorize.
	maxBatchEvents = 256
	maxBatchBytes  = 256 << 10
)

// watcher serves one subscription.
//
// Invariant: it sends something to a user only with a verdict that covers all commits before it.
type watcher struct {
	kind       *Kind
	call       *backend.Call
	stream     *rpc.ServerStream[entityrpc.WatchRequest, entityrpc.Event]
	subscriber rpc.Identity     // with a Connection if it asks for presence
	ticket     *verdicts.Ticket // nil unless the subscriber is a user
	changes    uint64           // see noteChanges
	open       bool             // the subscriber has had a message, here or on another node
	events     *feed.Subscriber
	cursor     entityrpc.Cursor // after the latest event

	// These are nil without presence.
	presence    *feed.Presence
	presenceDue <-chan struct{}
	rejected    chan error // receives the error of an update
}

// watch serves a subscription for as long as this node serves the key.
func (k *Kind) watch(ctx context.Context, stream *rpc.ServerStream[entityrpc.WatchRequest, entityrpc.Event]) error {
	c := new(backend.Call)
	if err := k.admit(ctx, c); err != nil {
		return err
	}
	req, err := stream.Recv()
	if err != nil {
		return err
	}
	if req.Presence != "" { // It runs a method, and shows the subscriber's value to all others.
		if err := k.host.env.Policy.CheckUse(c.Info.Caller, policy.Use{Method: c.Info.Method, Key: c.Key, Writes: true}); err != nil {
			return err
		}
	}
	w := &watcher{kind: k, call: c, stream: stream, subscriber: c.Info.Caller, open: req.After != nil}
	w.events = k.feeds.Subscribe(c.Key)
	defer w.events.Close()
	if w.subscriber.Role == rpc.RoleUser {
		w.ticket = k.verdicts.Join(c.Key, c.Info.Failover, w.subscriber)
		defer w.ticket.Leave()
	}
	w.noteChanges()
	if err := w.authorize(verdicts.MaxAge); err != nil {
		return err
	} else if req.OnlySet {
		return stream.Send(&entityrpc.Event{Type: entityrpc.TypePresence, Reset: true, Set: k.rosters.Get(c.Key)})
	}
	for retries := 0; !k.backend.SyncFeed(c, w.events) && !w.events.HasReached(req.After); retries++ {
		if retries == maxFeedRetries || !durable.BackOff(ctx, retries) {
			return rpc.Errorf(rpc.Unavailable, "%s %.128q: %v", k.cfg.Name, c.Key, backend.ErrStoreTimeout)
		}
	}
	open := w.events.Start(req.After) // before it joins, so that it gets what PresenceChanged publishes
	if req.Presence != "" {
		return w.serveWithPresence(req, &open)
	}
	return w.serve(&open)
}

func (w *watcher) serveWithPresence(req *entityrpc.WatchRequest, open *entityrpc.Event) error {
	k, c := w.kind, w.call
	if w.subscriber.Connection == "" { // a digest, so that nobody can choose another's connection
		w.subscriber.Connection = callid.Digest("presence", dispatch.Principal(w.subscriber), req.Presence)
	}
	w.presence = k.rosters.Join(c.Key, &w.subscriber, req.After != nil)
	w.rejected = make(chan error, 1)
	err := w.setPresence(req.Value)
	if err == nil {
		go w.receivePresence()
		err = w.serve(open)
	}
	var linger time.Duration
	if c.Err() == nil && rpc.CodeOf(err) == rpc.Unavailable { // it may be back at once, as at a fallback owner
		linger = feed.ResumeTime
	}
	w.presence.Close(linger)
	return err
}

func (w *watcher) setPresence(value []byte) error {
	err := w.presence.Set(value)
	if err != nil {
		w.kind.stats.presenceRejected.Add(1)
	}
	return err
}

// receivePresence applies the subscriber's updates until the stream ends. One that is late restores the entry.
func (w *watcher) receivePresence() {
	lease := time.AfterFunc(entityrpc.PresenceLease, func() { _ = w.presence.Set(nil) })
	context.AfterFunc(w.call.Context, func() { lease.Stop() })
	for update, err := w.stream.Recv(); err == nil; update, err = w.stream.Recv() {
		lease.Reset(entityrpc.PresenceLease)
		if err := w.setPresence(update.Value); err != nil {
			w.rejected <- err
			return
		}
	}
}

// serve sends the first message, and all later ones.
func (w *watcher) serve(first *entityrpc.Event) error {
	k := w.kind
	c := w.call
	opened := time.Now()
	interval := minFeedCheck
	check := time.NewTimer(interval)
	defer check.Stop()
	batch := []entityrpc.Event{*first}
	for more := (<-chan struct{})(nil); ; batch, more = w.nextEvents(batch) {
		moved := k.node.Changed()
		if !k.Owns(c.Info.Partition) && (!c.Info.Failover || time.Since(opened) > takeoverWatch) {
			return rpc.Errorf(rpc.Unavailable, "%s %.128q has moved; subscribe again", k.cfg.Name, c.Key)
		}
		changed := w.noteChanges()
		if err := w.sendAll(batch); err != nil {
			return err
		} else if more == nil {
			continue
		}
		verdictExpires, err := w.authorizeIdle()
		if err != nil {
			return err
		}
		select {
		case <-more:
		case <-w.presenceDue:
		case <-moved:
		case <-changed:
		case <-verdictExpires:
		case <-check.C:
			k.backend.SyncFeed(c, w.events)
			interval = min(2*interval, maxFeedCheck)
			check.Reset(interval)
		case err := <-w.rejected:
			return err
		case <-c.Done():
			return c.Err()
		}
	}
}

// nextEvents is feed.Subscriber.Next for a batch. It reuses the previous one, unless that is too large for an idle
// subscriber to keep.
func (w *watcher) nextEvents(previous []entityrpc.Event) (batch []entityrpc.Event, more <-chan struct{}) {
	if cap(previous) == 1 {
		batch = previous[:0]
	}
	limit := 1
	if w.isGuarded() {
		limit = maxBatchEvents
	}
	for bytes := 0; len(batch) < limit && bytes < maxBatchBytes; {
		e, more := w.events.Next()
		if more != nil {
			return batch, more
		}
		batch = append(batch, e)
		bytes += len(e.Data)
	}
	return batch, nil
}

// sendAll sends and clears a batch, and then any presence notice.
func (w *watcher) sendAll(batch []entityrpc.Event) error {
	for i := range batch {
		if err := w.sendEvent(&batch[i]); err != nil {
			return err
		}
	}
	clear(batch)
	return w.sendPresence()
}

func (w *watcher) send(e *entityrpc.Event) error {
	if err := w.authorize(verdicts.MaxAge); err != nil {
		return err
	}
	w.open = true
	return w.stream.Send(e)
}

func (w *watcher) sendEvent(e *entityrpc.Event) error {
	data, addressed := entityrpc.Deliver(e.Data, &w.subscriber)
	if e.Data, w.cursor = data, e.Cursor; !addressed { // move its cursor, or the next owner would report a gap
		*e = entityrpc.Event{Type: entityrpc.TypeOpen, Cursor: e.Cursor}
	}
	return w.send(e)
}

// sendPresence sends a presence notice if one is due.
func (w *watcher) sendPresence() error {
	select {
	case <-w.presenceDue:
	default:
		if w.presence == nil || w.presenceDue != nil {
			return nil
		}
	}
	var notice *entityrpc.Event
	if notice, w.presenceDue = w.presence.Next(); notice == nil {
		return nil
	}
	notice.Cursor = w.cursor
	w.noteChanges()
	return w.send(notice)
}
