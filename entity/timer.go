package entity

import (
	"context"
	"crypto/rand"
	"slices"
	"time"
	"weak"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/entities/schedule"
	"github.com/meshnode/meshnode/rpc"
)

// timerMetadata is the metadata key for the id of the timer that makes a call.
const timerMetadata = "mesh-entity-timer"

// timers holds an in-memory entity's pending timers, which move with it. A nil *timers is empty.
//
// Invariant: a timer stays in the list until its call has completed. So it runs once, even if it is
// due during a handoff.
type timers struct{ list []*timer }

type timer struct {
	timerRecord
	alarm *time.Timer // nil until started
}

// rearm sets the next tick of the periodic timer that made this call, unless the handler has
// replaced or canceled it. periodic is empty for other timers.
func (c *Context) rearm(name, periodic string, due time.Time, body []byte) {
	if periodic == "" || c.effects != nil && slices.ContainsFunc(c.effects.timers, func(t timerChange) bool { return t.name == name }) {
		return
	}
	now := c.registry.clock()
	if schedule.IsCron(periodic) {
		now = c.registry.wall()
	}
	next, err := schedule.Next(periodic, due, now)
	if err != nil {
		c.registry.log.Error().Err(err).Str("method", c.info.Method).Str("key", c.Key()).Msg("periodic timer stopped: it has no next tick")
		return
	}
	c.changeTimer(timerChange{name: name, method: c.info.Method, body: body, when: Schedule{at: next, periodic: periodic}})
}

// applyTimers removes or rearms the timer that made an in-memory call, and applies effects.timers.
func (c *Context) applyTimers() {
	c.sh.mu.Lock()
	defer c.sh.mu.Unlock()
	e := c.entity
	if t := c.timer; t != nil {
		e.timers = e.timers.without(t.Name)
		c.rearm(t.Name, t.Schedule, t.Due, t.Body)
	}
	if c.effects == nil || len(c.effects.timers) == 0 {
		return
	}
	c.registry.noteWrite(&e.writes)
	for _, change := range c.effects.timers {
		if e.timers = e.timers.without(change.name); change.method == "" {
			continue
		}
		t := &timer{timerRecord: timerRecord{ID: rand.Text(), Name: change.name, Method: change.method, Body: change.body, Due: change.when.at, Schedule: change.when.periodic}}
		if t.Due.IsZero() {
			t.Due = time.Now().Add(change.when.delay)
		}
		e.timers = e.timers.with(t)
		t.start(c.registry, e.key)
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
	spec, err := dispatch.Untyped(t.Method)
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	body := t.Body
	err = dispatch.IsolatedCaller{Caller: r.host.node}.Invoke(ctx, &rpc.Call{
		Spec: spec, Dest: rpc.Dest{Kind: rpc.ToKey, Key: key}, Req: &body, Metadata: map[string]string{timerMetadata: t.ID},
	})
	if err == nil {
		return
	}
	select {
	case <-r.host.node.Done():
		return
	default:
	}
	sh, late, log := r.shard(r.host.node.ClusterTable().Partition(key)), time.Since(t.Due), r.host.node.Logger()
	sh.mu.Lock()
	e := sh.all[key]
	pending := e != nil && e.timers.find(t.ID) != nil
	if pending && late > timerExpiry && rpc.CodeOf(err) == rpc.Unimplemented {
		e.timers = e.timers.without(t.Name)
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

func (ts *timers) with(t *timer) *timers {
	if ts == nil {
		ts = &timers{}
	}
	ts.list = append(ts.list, t)
	return ts
}

// without stops the timer with a name and returns the remaining timers.
func (ts *timers) without(name string) *timers {
	if ts == nil {
		return nil
	}
	var rest *timers
	for _, t := range ts.list {
		if t.Name != name {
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
