package entity

import (
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/entity/internal/kernel/schedule"
	"github.com/meshnode/meshnode/internal/codec/pack"
	"github.com/meshnode/meshnode/rpc"
)

// Schedule says when a timer fires. The zero value fires once, immediately.
//
// A periodic timer never overlaps with itself. If it misses ticks, because the cluster was down or
// its handler was slow or failing, it fires once for all of them, and then continues with the next
// tick in the future.
type Schedule struct {
	when schedule.Schedule
	err  error
}

// After fires once, after d.
func After(d time.Duration) Schedule { return Schedule{when: schedule.After(d)} }

// At fires once, at t, or immediately if t has passed. A durable kind follows the wall clocks of the
// majority of the members.
func At(t time.Time) Schedule { return Schedule{when: schedule.At(t)} }

// Every fires at a fixed rate, first after one period. The period must be at least 1 ms.
func Every(period time.Duration) Schedule {
	when, err := schedule.Every(period)
	return Schedule{when, err}
}

// Cron fires at the times that a cron expression matches. The expression has five fields (minute,
// hour, day of month, month, day of week), or is a descriptor such as "@daily". zone is an IANA
// time zone such as "Europe/Berlin"; empty means UTC. As in cron(8), a day matches if either of its
// two fields does, unless one starts with "*". When daylight saving time skips a matching
// time, the timer fires that much later; when it repeats one, the timer fires once, unless it runs in every hour.
func Cron(expression, zone string) Schedule {
	when, err := schedule.Cron(expression, zone)
	return Schedule{when, err}
}

// SetTimer sets a timer that calls the method with req on the current entity, if the call succeeds. It
// replaces the entity's timer with the same name, which has 1 to 256 bytes and does not start with "mesh-".
//
// For a durable kind, each tick takes effect exactly once. If its handler fails, the tick is retried like a
// message. For an in-memory kind, the timer moves with its entity and keeps it in memory, a crash loses it,
// and a tick is retried only after a transient error, such as Unavailable.
//
// The error is InvalidArgument if the name, the schedule or req is invalid, or if the method
// belongs to another kind. It is ResourceExhausted if req exceeds the node's body limit.
func (m Method[S, Req, Reply]) SetTimer(ctx *Context, name string, s Schedule, req *Req) error {
	return m.untyped.setTimer(ctx, name, s, req)
}

func (m *method) setTimer(ctx *Context, name string, s Schedule, req any) error {
	if m.kind.cfg.Name != ctx.run.Kind() {
		return rpc.Errorf(rpc.InvalidArgument, "%s is not a method of %s: an entity sets timers for itself only", m.spec.Name(), ctx.run.Kind())
	} else if s.err != nil {
		return rpc.Errorf(rpc.InvalidArgument, "timer %q: %v", name, s.err)
	}
	body, err := m.spec.Request().Encode(nil, pack.OrZero(req), 0)
	if err != nil {
		return err
	}
	return ctx.run.SetTimer(backend.Timer{Name: name, Method: m.spec.Name(), Body: body, Schedule: s.when})
}
