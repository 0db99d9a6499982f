package entity

import (
	"context"
	"strconv"
	"time"
	"weak"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/rpc"
)

// timerMetadata says which timer makes a call.
const timerMetadata = "mesh-entity-timer"

// timers are the calls that an entity has asked for. They move with it. nil stands for none.
//
// Invariant: a timer is in the list until its call has ended. So it is called once, even if it is
// due while the entity moves, or while the store is down.
type timers struct{ list []*timer }

type timer struct {
	movedTimer
	alarm *time.Timer // nil: not started
}

// After calls the method on the entity itself after some time, with req, unless Cancel or Forget
// comes first. It replaces an earlier After of the same method. The call moves with the entity. It
// is lost if the entity's process crashes, also if the kind has a store. It is lost as well if it
// was set during a takeover, and the owner comes back. An entity that waits for such a call stays
// in memory. After fails if the method is of another kind, or req cannot be encoded. It fails with
// ResourceExhausted if req is longer than the node accepts (node.Node.MaxBody).
func (m Method[S, Req, Reply]) After(ctx *Context, d time.Duration, req *Req) error {
	if m.kind != ctx.population.kind {
		return rpc.Errorf(rpc.InvalidArgument, "%s is not a method of %s: an entity sets timers for itself only", m.Name(), ctx.population.name)
	}
	if req == nil {
		req = new(Req)
	}
	body, err := m.rpc.Spec().EncodeRequest(nil, req, ctx.population.host.node.Internal().MaxBody)
	if err != nil {
		return err
	}
	due := time.Now().Add(d)
	ctx.timers = append(ctx.timers, timerChange{m.Name(), &timer{movedTimer: movedTimer{
		ID: m.Name() + "@" + strconv.FormatInt(due.UnixNano(), 36), Method: m.Name(), Body: body, Due: due,
	}}})
	return nil
}

// Cancel ends an After of the method.
func (m Method[S, Req, Reply]) Cancel(ctx *Context) {
	ctx.timers = append(ctx.timers, timerChange{m.Name(), nil})
}

// timerChange is an After or a Cancel of a call. It counts when the call has succeeded, like its
// changes of the state.
type timerChange struct {
	method string
	timer  *timer // nil: Cancel
}

// applyTimers makes the changes of a call's timers.
func (c *Context) applyTimers() {
	if len(c.timers) == 0 {
		return
	}
	c.at.mu.Lock()
	defer c.at.mu.Unlock()
	e := c.entity
	c.population.noteWrite(&e.writes)
	for _, change := range c.timers {
		e.timers = e.timers.without(change.method)
		if change.timer != nil {
			e.timers = e.timers.with(change.timer)
			change.timer.start(c.population, e.key)
		}
	}
}

// start sets the alarm of a timer. The caller holds the lock of the entity's part.
func (t *timer) start(p *population, key string) {
	if t.alarm != nil { // it was set during a takeover
		t.alarm.Stop()
	}
	alive := weak.Make(p) // an alarm must not keep a node in memory that has stopped
	t.alarm = time.AfterFunc(time.Until(t.Due), func() {
		if p := alive.Value(); p != nil {
			p.ring(key, t)
		}
	})
}

// ring makes the call of a timer, and tries again if that was not executed.
func (p *population) ring(key string, t *timer) {
	spec, err := rpc.Untyped(t.Method)
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	body := t.Body
	err = dispatch.OwnCalls{Caller: p.host.node}.Invoke(ctx, &rpc.Call{
		Spec: spec, Dest: rpc.Dest{Kind: rpc.ToKey, Key: key}, Req: &body, Metadata: rpc.Metadata{timerMetadata: t.ID},
	})
	if err == nil {
		return
	}
	select {
	case <-p.host.node.Done():
		return
	default:
	}
	at, late, log := p.part(p.host.node.Table().Partition(key)), time.Since(t.Due), p.host.node.Logger()
	at.mu.Lock()
	e := at.all[key]
	waits := e != nil && e.timers.find(t.ID) != nil
	if waits && late > goneAfter && rpc.CodeOf(err) == rpc.Unimplemented {
		e.timers = e.timers.without(t.Method)
		at.mu.Unlock()
		log.Error().Err(err).Str("method", t.Method).Str("key", key).Msg("the timer of an entity has ended, because no node serves its method any more")
		return
	}
	at.mu.Unlock()
	log.Warn().Err(err).Str("method", t.Method).Str("key", key).Bool("again", waits).Msg("the timer of an entity has failed")
	if waits {
		time.AfterFunc(min(max(late, minTimerPause), maxTimerPause), func() { p.ring(key, t) })
	}
}

// A timer that has failed without having run its handler waits as long as it is late, within these
// bounds. goneAfter is how late it must be to end if the node does not know its method. Until then
// the entity may move to a node that does, as during an update of the program.
const (
	minTimerPause = time.Second
	maxTimerPause = time.Minute
	goneAfter     = 10 * time.Minute
)

// find returns the timer with an ID, or nil.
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

// hasTimer reports whether an entity still waits for a timer.
func (p *population) hasTimer(at *part, e *entity, id string) bool {
	at.mu.Lock()
	defer at.mu.Unlock()
	return e.timers.find(id) != nil
}

// endTimer takes a timer off the list, unless its method was given another one meanwhile.
func (p *population) endTimer(at *part, e *entity, id string) {
	at.mu.Lock()
	defer at.mu.Unlock()
	if t := e.timers.find(id); t != nil {
		e.timers = e.timers.without(t.Method)
	}
}

func (p *population) stopTimers(at *part, e *entity) {
	at.mu.Lock()
	defer at.mu.Unlock()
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

// without ends the timer of a method.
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

func (ts *timers) start(p *population, key string) {
	if ts != nil {
		for _, t := range ts.list {
			t.start(p, key)
		}
	}
}

func (ts *timers) moved() (list []movedTimer) {
	if ts != nil {
		for _, t := range ts.list {
			list = append(list, t.movedTimer)
		}
	}
	return list
}
