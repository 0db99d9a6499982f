package entity

import (
	"context"
	"strconv"
	"time"
	"weak"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/rpc"
)

// timerMetadata is the metadata key for the id of the timer that makes a call.
const timerMetadata = "mesh-entity-timer"

// timers holds an entity's pending timers, which move with it. A nil *timers is empty.
//
// Invariant: a timer stays in the list until its call has completed. So it runs once, even if it is
// due during a handoff or while the store is down.
type timers struct{ list []*timer }

type timer struct {
	timerRecord
	alarm *time.Timer // nil until started
}

// After sets a timer that calls the method with req on the current entity after d, unless Cancel or
// Forget comes first. It replaces the method's earlier timer when the handler returns; with a
// store, only if the call succeeds. An entity with a timer is not evicted.
//
// Timers move with their entity, but are not persisted: they are lost if the process crashes, even
// with a store. A timer set during a takeover is lost if the owner returns.
//
// After fails if the method belongs to another kind or req cannot be encoded, and with
// ResourceExhausted if req exceeds the node's body limit.
func (m Method[S, Req, Reply]) After(ctx *Context, d time.Duration, req *Req) error {
	if m.kind != ctx.registry.kind {
		return rpc.Errorf(rpc.InvalidArgument, "%s is not a method of %s: an entity sets timers for itself only", m.Name(), ctx.registry.name)
	}
	if req == nil {
		req = new(Req)
	}
	body, err := m.rpc.Spec().Internal.Request.Encode(nil, req, ctx.registry.host.node.Internal().MaxBody)
	if err != nil {
		return err
	}
	due := time.Now().Add(d)
	ctx.timers = append(ctx.timers, timerChange{m.Name(), &timer{timerRecord: timerRecord{
		ID: m.Name() + "@" + strconv.FormatInt(due.UnixNano(), 36), Method: m.Name(), Body: body, Due: due,
	}}})
	return nil
}

// Cancel cancels the current entity's timer for the method. It takes effect when After would.
func (m Method[S, Req, Reply]) Cancel(ctx *Context) {
	ctx.timers = append(ctx.timers, timerChange{m.Name(), nil})
}

// timerChange is a buffered After or Cancel. It is applied or rolled back together with the call's
// changes to the state.
type timerChange struct {
	method string
	timer  *timer // nil for Cancel
}

// applyTimers applies the call's buffered timer changes.
func (c *Context) applyTimers() {
	if len(c.timers) == 0 {
		return
	}
	c.sh.mu.Lock()
	defer c.sh.mu.Unlock()
	e := c.entity
	c.registry.noteWrite(&e.writes)
	for _, change := range c.timers {
		e.timers = e.timers.without(change.method)
		if change.timer != nil {
			e.timers = e.timers.with(change.timer)
			change.timer.start(c.registry, e.key)
		}
	}
}

// start arms the timer. The caller holds the lock of the entity's shard.
func (t *timer) start(r *registry, key string) {
	if t.alarm != nil { // it was set during a takeover
		t.alarm.Stop()
	}
	ref := weak.Make(r) // a pending timer must not keep a stopped node in memory
	t.alarm = time.AfterFunc(time.Until(t.Due), func() {
		if r := ref.Value(); r != nil {
			r.fire(key, t)
		}
	})
}

// fire makes a timer's call, and retries if it fails while the timer is still pending.
func (r *registry) fire(key string, t *timer) {
	spec, err := rpc.Untyped(t.Method)
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	body := t.Body
	err = dispatch.IsolatedCaller{Caller: r.host.node}.Invoke(ctx, &rpc.Call{
		Spec: spec, Dest: rpc.Dest{Kind: rpc.ToKey, Key: key}, Req: &body, Metadata: rpc.Metadata{timerMetadata: t.ID},
	})
	if err == nil {
		return
	}
	select {
	case <-r.host.node.Done():
		return
	default:
	}
	sh, late, log := r.shard(r.host.node.Table().Partition(key)), time.Since(t.Due), r.host.node.Logger()
	sh.mu.Lock()
	e := sh.all[key]
	pending := e != nil && e.timers.find(t.ID) != nil
	if pending && late > timerExpiry && rpc.CodeOf(err) == rpc.Unimplemented {
		e.timers = e.timers.without(t.Method)
		sh.mu.Unlock()
		log.Error().Err(err).Str("method", t.Method).Str("key", key).Msg("entity timer dropped: its method is no longer registered")
		return
	}
	sh.mu.Unlock()
	log.Warn().Err(err).Str("method", t.Method).Str("key", key).Bool("again", pending).Msg("entity timer failed")
	if pending {
		time.AfterFunc(min(max(late, minTimerBackoff), maxTimerBackoff), func() { r.fire(key, t) })
	}
}

// A failed timer is retried after a delay equal to its lateness, within these bounds. If its method
// is not registered, it is dropped once it is timerExpiry late. Until then the entity may move to a
// node that has the method, as in a rolling upgrade.
const (
	minTimerBackoff = time.Second
	maxTimerBackoff = time.Minute
	timerExpiry     = 10 * time.Minute
)

func (ts *timers) find(id string) *timer {
	if ts != nil {
		for _, t := range ts.list {
			if t.ID == id {
				return t
			}
		}
	}
	return nil
}

func (r *registry) hasTimer(sh *shard, e *entity, id string) bool {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return e.timers.find(id) != nil
}

// removeTimer removes a timer, unless it has already been replaced.
func (r *registry) removeTimer(sh *shard, e *entity, id string) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if t := e.timers.find(id); t != nil {
		e.timers = e.timers.without(t.Method)
	}
}

func (r *registry) stopTimers(sh *shard, e *entity) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	e.timers.stop()
	e.timers = nil
}

func (ts *timers) with(t *timer) *timers {
	if ts == nil {
		ts = &timers{}
	}
	ts.list = append(ts.list, t)
	return ts
}

// without stops the timer of a method and returns the remaining timers.
func (ts *timers) without(method string) *timers {
	if ts == nil {
		return nil
	}
	var rest *timers
	for _, t := range ts.list {
		if t.Method != method {
			rest = rest.with(t)
		} else if t.alarm != nil {
			t.alarm.Stop()
		}
	}
	return rest
}

func (ts *timers) stop() {
	if ts != nil {
		for _, t := range ts.list {
			if t.alarm != nil {
				t.alarm.Stop()
			}
		}
	}
}

func (ts *timers) start(r *registry, key string) {
	if ts != nil {
		for _, t := range ts.list {
			t.start(r, key)
		}
	}
}

func (ts *timers) records() (list []timerRecord) {
	if ts != nil {
		for _, t := range ts.list {
			list = append(list, t.timerRecord)
		}
	}
	return list
}
