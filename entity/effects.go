package entity

import (
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/internal/entities/delivery"
	"github.com/meshnode/meshnode/internal/entities/schedule"
	"github.com/meshnode/meshnode/internal/node/extension"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// Schedule says when a timer fires. The zero value fires once, immediately.
//
// A periodic timer never overlaps with itself. If it misses ticks, because the cluster was down or
// its handler was slow or failing, it fires once for all of them, and then continues with the next
// tick in the future.
type Schedule struct {
	delay    time.Duration
	at       time.Time // in wall time, except for the next tick of a fixed rate, which is in store time
	periodic string    // see package schedule
	err      error
}

// In fires once, after d.
func In(d time.Duration) Schedule { return Schedule{delay: max(d, 0)} }

// At fires once, at t, or immediately if t has passed. A durable kind follows the wall clocks of the
// majority of the members.
func At(t time.Time) Schedule {
	if t.Unix() <= 0 {
		return Schedule{}
	}
	return Schedule{at: t}
}

// Every fires at a fixed rate, first after one period. The period must be at least 1 ms.
func Every(period time.Duration) Schedule {
	periodic, err := schedule.Every(period)
	return Schedule{delay: period, periodic: periodic, err: err}
}

// Cron fires at the times that a cron expression matches. The expression has five fields (minute,
// hour, day of month, month, day of week), or is a descriptor such as "@daily". zone is an IANA
// time zone such as "Europe/Berlin"; empty means UTC. As in cron(8), a day matches if either of its
// two fields does, unless one starts with "*". When daylight saving time skips a matching
// time, the timer fires that much later; when it repeats one, the timer fires once, unless it runs in every hour.
func Cron(expression, zone string) Schedule {
	periodic, err := schedule.Cron(expression, zone)
	return Schedule{periodic: periodic, err: err}
}

// followsWall reports whether s.at is a wall time.
func (s Schedule) followsWall() bool {
	return !s.at.IsZero() && (s.periodic == "" || schedule.IsCron(s.periodic))
}

// resolve returns the schedule with the first tick of a cron expression, or with an error.
func (s Schedule) resolve(now time.Time) Schedule {
	if s.err == nil && s.periodic != "" && s.delay == 0 {
		s.at, s.err = schedule.Next(s.periodic, now, now)
	}
	return s
}

// effects holds the timer changes, messages and events of a running call.
//
// Invariant: timers has at most one element per name.
type effects struct {
	timers   []timerChange
	calls    []sentMessage   // the messages of an in-memory kind
	messages []store.Message // the messages of a durable kind, with distinct ids

	events     [][]byte // encoded
	eventsSize int
}

// publishes reports whether there are events. e may be nil.
func (e *effects) publishes() bool { return e != nil && len(e.events) > 0 }

// setsTimer reports whether a timer is set, rather than canceled. e may be nil.
func (e *effects) setsTimer() bool {
	return e != nil && slices.ContainsFunc(e.timers, func(c timerChange) bool { return c.method != "" })
}

// timerChange sets or cancels the timer with a name.
type timerChange struct {
	name   string
	method string // empty to cancel
	body   []byte
	when   Schedule
}

func (c *Context) ensureEffects() *effects {
	if c.effects == nil {
		c.effects = new(effects)
	}
	return c.effects
}

func (c *Context) changeTimer(change timerChange) {
	e := c.ensureEffects()
	e.timers = append(slices.DeleteFunc(e.timers, func(o timerChange) bool { return o.name == change.name }), change)
}

// reservedPrefix starts the names of the timers that this package sets.
const reservedPrefix = "mesh-"

func checkTimerName(name string) error {
	if name == "" || len(name) > store.MaxName || strings.HasPrefix(name, reservedPrefix) {
		return rpc.Errorf(rpc.InvalidArgument, "timer name %.64q: want 1 to %d bytes that do not start with %s", name, store.MaxName, reservedPrefix)
	}
	return nil
}

// SetTimer sets a timer that calls the method with req on the current entity. It replaces the
// entity's timer with the same name, which has 1 to 256 bytes and does not start with "mesh-".
//
// For a durable kind, the timer is committed with the state, and each tick takes effect exactly
// once. If its handler fails, the tick is retried like a message. For an in-memory kind, the timer
// moves with its entity and keeps it in memory, a crash loses it, and a failed tick is not retried.
//
// The error is InvalidArgument if the name, the schedule or req is invalid, or if the method
// belongs to another kind. It is ResourceExhausted if req exceeds the node's body limit.
func (m Method[S, Req, Reply]) SetTimer(ctx *Context, name string, when Schedule, req *Req) error {
	r := ctx.registry
	switch when = when.resolve(r.wall()); {
	case m.kind != r.kind:
		return rpc.Errorf(rpc.InvalidArgument, "%s is not a method of %s: an entity sets timers for itself only", m.Name(), r.name)
	case name != m.Name() && checkTimerName(name) != nil:
		return checkTimerName(name)
	case when.err != nil:
		return rpc.Errorf(rpc.InvalidArgument, "timer %q: %v", name, when.err)
	case req == nil:
		req = new(Req)
	}
	body, err := rpcstate.OfSpec(m.rpc.Spec()).Request.Encode(nil, req, extension.Of(r.host.node).MaxBody)
	if err != nil {
		return err
	}
	ctx.changeTimer(timerChange{name: name, method: m.Name(), body: body, when: when})
	return nil
}

// CancelTimer cancels the entity's timer with that name, if there is one. Once the call has
// succeeded, the timer has no further effect, even if it was already due.
func (c *Context) CancelTimer(name string) {
	if name != expiryTimer {
		c.changeTimer(timerChange{name: name})
	}
}

// After is SetTimer with In(d), for a timer that has the method's name.
func (m Method[S, Req, Reply]) After(ctx *Context, d time.Duration, req *Req) error {
	return m.SetTimer(ctx, m.Name(), In(d), req)
}

// Cancel cancels the timer that After has set.
func (m Method[S, Req, Reply]) Cancel(ctx *Context) { ctx.CancelTimer(m.Name()) }

// outbox is the parent of the messages that a handler sends.
type outbox struct{ c *Context }

// SendMessage implements rpc.Method.Send.
func (o outbox) SendMessage(call rpcstate.Message, sender *rpc.Identity) (string, error) {
	c, r := o.c, o.c.registry
	if limit := extension.Of(r.host.node).MaxBody; len(call.Body) > limit {
		return "", rpc.Errorf(rpc.ResourceExhausted, "the request of %s has %d bytes; want at most %d", call.Method, len(call.Body), limit).After(rpc.NeverRetry)
	}
	if call.ID != "" { // the store would drop the message if any other had that id
		return "", rpc.Errorf(rpc.InvalidArgument, "a handler's message takes no rpc.IdempotencyKey; it is sent once without one")
	}
	if !r.durable && call.Delay > 0 {
		return "", rpc.Errorf(rpc.FailedPrecondition, "%s is not durable, so it cannot delay a message; set a timer that sends it", r.name)
	}
	delivery.ContinueTrace(&call, c.info.Metadata)
	message, err := delivery.NewMessage(call, sender, 0)
	if err != nil {
		return "", err
	}
	if e := c.ensureEffects(); r.durable {
		e.messages = append(e.messages, message)
	} else {
		e.calls = append(e.calls, sentMessage{call, sender})
	}
	return message.ID, nil
}

type sentMessage struct {
	rpcstate.Message
	For *rpc.Identity
}
