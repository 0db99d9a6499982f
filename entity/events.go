package entity

import (
	"context"
	"encoding/binary"
	"iter"
	"time"

	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/feed"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// Limits of the events of one call. Sizes are in bytes.
const (
	maxEvents     = 1000
	maxEventSize  = 256 << 10
	maxEventsSize = 1 << 20
)

// Publish sends an event to the entity's subscribers; see Kind.Subscribe. A durable kind publishes
// it if and when the call commits, and an in-memory kind when the handler returns. It never waits
// for a subscriber.
//
// The error is InvalidArgument if rpc.Encode cannot encode the event. It is ResourceExhausted if the
// event exceeds 256 KiB, or the call's events exceed 1,000 or 1 MiB.
func (c *Context) Publish(event any) error {
	data, err := rpc.Encode(nil, event)
	if err != nil {
		return err
	}
	return c.publish(data)
}

func (c *Context) publish(data []byte) error {
	e := c.ensureEffects()
	if len(data) > maxEventSize {
		return rpc.Errorf(rpc.ResourceExhausted, "an event of %d bytes; want at most %d", len(data), maxEventSize).After(rpc.NeverRetry)
	}
	if len(e.events) == maxEvents || e.eventsSize+len(data) > maxEventsSize {
		return rpc.Errorf(rpc.ResourceExhausted, "too many events; a call may publish %d, with %d bytes together", maxEvents, maxEventsSize).After(rpc.NeverRetry)
	}
	e.events, e.eventsSize = append(e.events, data), e.eventsSize+len(data)
	return nil
}

// Event is a message of a subscription: a published event if Data is set, a gap if Gap is set, and
// otherwise the notice that the subscription is open.
type Event struct {
	ID   string // pass it to Kind.Subscribe to resume after this message
	Seq  uint64 // counts the entity's events from 1, and restarts when it is deleted or lost
	Data []byte // decode it with rpc.Decode
	// Gap means that events up to Seq are missing, or that the entity was deleted, has lost its
	// state or had a merge conflict. Read the state again.
	Gap    bool
	Missed uint64 // the number of events in a Gap; 0 if it is unknown
}

// Subscribe iterates over the events of an entity, which need not exist. after is the ID of the last
// message of an earlier subscription, or empty to start with the next event. The first message only
// says that the subscription is open. From then on, every event arrives in order or is reported by a
// gap, also when the key moves or its owner crashes.
//
// The owner buffers an entity's latest 2,048 events, up to 4 MiB, for a minute. A subscriber that
// falls further behind gets a gap. The iteration stops with an error when ctx is done, c begins to stop, or
// the subscription cannot be opened.
func (k Kind[S]) Subscribe(ctx context.Context, c rpc.Caller, key, after string) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		if n, ok := c.(*node.Node); ok { // an open stream would keep it from draining
			go func() {
				select {
				case <-n.Stopping():
					cancel()
				case <-ctx.Done():
				}
			}()
		}
		var from *entityrpc.Position
		if after != "" {
			position, err := entityrpc.ParsePosition(after)
			if err != nil {
				yield(Event{}, err)
				return
			}
			from = &position
		}
		for e, err := range entityrpc.Subscribe(ctx, c, k.builtin.Watch, key, from) {
			var event Event
			if err == nil {
				event = Event{ID: e.Position.String(), Seq: e.Position.Seq, Data: e.Data, Gap: e.Type == entityrpc.TypeGap, Missed: e.Missed}
			}
			if !yield(event, err) {
				return
			}
		}
	}
}

const (
	// A subscription compares its feed with the store at intervals that double from minFeedCheck to
	// maxFeedCheck. That finds the events which other nodes have committed: the previous owner soon
	// after a move, or a fallback owner.
	minFeedCheck, maxFeedCheck = 500 * time.Millisecond, 30 * time.Second
	// takeoverWatch is how long a fallback owner serves a subscription before it is routed again.
	takeoverWatch = 2 * time.Second
)

// watch serves a subscription for as long as this node serves the key.
func (r *registry) watch(ctx context.Context, stream *rpc.ServerStream[entityrpc.WatchRequest, entityrpc.Event]) error {
	info, err := r.admit(ctx)
	if err != nil {
		return err
	}
	req, err := stream.Recv()
	if err != nil {
		return err
	}
	n, key, opened := r.host.node, info.Key(), time.Now()
	sub := r.feeds.Subscribe(key)
	defer sub.Close()
	for retries := 0; !r.syncFeed(ctx, info, sub) && !sub.HasReached(req.After); retries++ {
		if !backOff(ctx, retries) || retries == 6 {
			return rpc.Errorf(rpc.Unavailable, "%s %.128q: %v", r.name, key, errStoreTimeout)
		}
	}
	interval := minFeedCheck
	check := time.NewTimer(interval)
	defer check.Stop()
	for next, more := sub.Start(req.After), (<-chan struct{})(nil); ; next, more = sub.Next() {
		changed := n.Changed()
		if n.TableOf(r.name).Owner(info.Partition) != n.Name() && (!info.Failover || time.Since(opened) > takeoverWatch) {
			return rpc.Errorf(rpc.Unavailable, "%s %.128q has moved; subscribe again", r.name, key)
		}
		if more == nil {
			if err := stream.Send(&next); err != nil {
				return err
			}
			continue
		}
		select {
		case <-more:
		case <-changed:
		case <-check.C:
			r.syncFeed(ctx, info, sub)
			interval = min(2*interval, maxFeedCheck)
			check.Reset(interval)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// syncFeed reports whether it has brought a subscriber's feed up to date with the entity. It fails if
// the store does, or if a commit is in flight, which the store may have applied already.
func (r *registry) syncFeed(ctx context.Context, info *rpc.Info, sub *feed.Subscriber) bool {
	key := info.Key()
	if !r.durable {
		sh := r.shardOf(info)
		sh.mu.Lock()
		defer sh.mu.Unlock()
		r.feeds.Advance(key, sh.positions[key])
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	sh, before := r.shard(info.Partition), sub.Updates()
	v, err := r.host.store.Load(ctx, store.Read{Entity: store.EntityID{Kind: r.name, Key: key}})
	sh.mu.Lock()
	defer sh.mu.Unlock()
	position, _ := splitPosition(v.Record.State)
	if e := sh.all[key]; err == nil && sub.Updates() == before && (e == nil || e.durable.Len() == 0) {
		r.feeds.Advance(key, position)
	}
	return err == nil && sub.HasReached(&position)
}

// publishInMemory numbers and publishes the events of an in-memory entity's call.
func (c *Context) publishInMemory() {
	r, sh, e := c.registry, c.sh, c.entity
	sh.mu.Lock()
	defer sh.mu.Unlock()
	batch := feed.NewBatch(sh.positions[e.key], time.Now(), c.effects.events)
	r.noteWrite(&e.writes)
	r.feeds.Publish(e.key, batch)
	r.setPositionLocked(sh, e.key, batch.End())
}

// setPositionLocked sets the position of an in-memory entity's events.
func (r *registry) setPositionLocked(sh *shard, key string, p entityrpc.Position) {
	if p == sh.positions[key] {
		return
	}
	if sh.positions == nil {
		sh.positions = map[string]entityrpc.Position{}
	}
	if sh.positions[key] = p; p == (entityrpc.Position{}) {
		delete(sh.positions, key)
	}
	r.feeds.Advance(key, p)
}

// positionMarker starts the stored state of a durable entity that has published events. The epoch
// and the sequence number follow, with 8 bytes each, and then the state. MessagePack never uses it.
const positionMarker = 0xc1

func joinPosition(p entityrpc.Position, state []byte) []byte {
	if p == (entityrpc.Position{}) {
		return state
	}
	b := append(make([]byte, 0, 17+len(state)), positionMarker)
	return append(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, p.Epoch), p.Seq), state...)
}

func splitPosition(stored []byte) (p entityrpc.Position, state []byte) {
	if len(stored) < 17 || stored[0] != positionMarker {
		return p, stored
	}
	return entityrpc.Position{Epoch: binary.BigEndian.Uint64(stored[1:]), Seq: binary.BigEndian.Uint64(stored[9:])}, stored[17:]
}
