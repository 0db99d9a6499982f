package runtime

import (
	"slices"
	"strings"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/entity/internal/kernel/feed"
	"github.com/meshnode/meshnode/entity/internal/kernel/marks"
	"github.com/meshnode/meshnode/entity/internal/kernel/schedule"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/rpc"
)

// Limits of one call. Sizes are in bytes.
const (
	maxEvents     = 1000
	maxEventSize  = 256 << 10
	maxEventsSize = 1 << 20
	maxFromMemory = 64 << 10 // a message of an in-memory kind
)

const (
	reservedPrefix = "mesh-" // starts the names of the runtime's own timers
	emptyMap       = 0x80    // the MessagePack encoding of an empty struct
)

// update lets change add effects, unless they would be discarded.
func (r *Run) update(change func(*backend.Effects) error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.returned {
		return r.errReturned()
	}
	if r.call.method.Query || r.checking {
		r.effectInQuery = true
		return r.errQuery()
	}
	return change(&r.effects)
}

// checkWritable fails in a query, and once the handler has returned.
func (r *Run) checkWritable() error { return r.update(func(*backend.Effects) error { return nil }) }

// SetState replaces the state and its index entries, unless the run deletes the entity.
func (r *Run) SetState(s backend.State, indexes []store.IndexEntry) error {
	return r.update(func(e *backend.Effects) error {
		if e.Op != store.Delete {
			e.Op = store.Put
			e.State = s
			e.Indexes = indexes
		}
		return nil
	})
}

// Delete deletes the entity with its rows and timers.
func (r *Run) Delete() {
	_ = r.update(func(e *backend.Effects) error {
		e.Op = store.Delete
		e.State = backend.State{}
		return nil
	})
}

// Deleted reports whether Delete was called.
func (r *Run) Deleted() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.effects.Op == store.Delete
}

// Cache returns the value of this run's SetCache, or else that which its direct predecessor has left, or nil.
func (r *Run) Cache() any {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.returned || r.checking {
		return nil
	}
	return r.input.Cache
}

// SetCache leaves a value for the next run. It must match the state that this run leaves.
func (r *Run) SetCache(v any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.returned && !r.checking {
		r.input.Cache = v
		r.usedCache = true
	}
}

// CheckTimerName returns InvalidArgument unless a handler may use the name.
func CheckTimerName(name string) error {
	if name == "" || len(name) > store.MaxName || strings.HasPrefix(name, reservedPrefix) {
		return rpc.Errorf(rpc.InvalidArgument, "timer name %.64q: want 1 to %d bytes that do not start with %s", name, store.MaxName, reservedPrefix)
	}
	return nil
}

// SetTimer sets, replaces or cancels a timer.
func (r *Run) SetTimer(t backend.Timer) error {
	k := r.call.kind
	if err := CheckTimerName(t.Name); err != nil {
		return err
	}
	if len(t.Body) > k.maxBody {
		return errTooLarge("a request", len(t.Body), k.maxBody)
	}
	if schedule.IsCron(t.Periodic) {
		if err := t.Advance(k.backend); err != nil {
			return rpc.Errorf(rpc.InvalidArgument, "timer %q: %v", t.Name, err)
		}
	}
	return r.update(func(e *backend.Effects) error {
		e.Timers = append(slices.DeleteFunc(e.Timers, named(t.Name)), t)
		return nil
	})
}

func named(name string) func(backend.Timer) bool {
	return func(t backend.Timer) bool { return t.Name == name }
}

// Publish adds an event, which the subscribers get after the commit. Here and in Emit, it comes from entityrpc.Address.
func (r *Run) Publish(event []byte) error {
	if len(event) > maxEventSize {
		return errTooLarge("an event", len(event), maxEventSize)
	}
	return r.update(func(e *backend.Effects) error {
		if e.Events == nil {
			e.Events = feed.NewBatch(r.input.Position, r.call.kind.backend.Now())
		}
		if count, size := e.Events.Len(); count == maxEvents || size+len(event) > maxEventsSize {
			return rpc.Errorf(rpc.ResourceExhausted, "too many events; a call may publish %d, with %d bytes together", maxEvents, maxEventsSize).After(rpc.NeverRetry)
		}
		e.Events.Add(event)
		return nil
	})
}

// Emit sends a transient event, once the earlier calls are committed. That of a participant waits for its own call too.
func (r *Run) Emit(event []byte) error {
	r.BeginOperation()
	defer r.EndOperation()
	if len(event) > maxEventSize {
		return errTooLarge("an event", len(event), maxEventSize)
	}
	if r.IsParticipant() {
		return r.emitLater(event)
	}
	if err := r.AwaitCommits(r); err != nil {
		return err
	}
	if r.call.servesAsReader() && r.checkWritable() == nil { // the subscribers are at the owner
		r.call.kind.stats.emitted.Add(1)
		return r.txn.Emit(event)
	}
	return r.update(func(*backend.Effects) error {
		r.call.kind.stats.emitted.Add(1)
		r.call.kind.feeds.Emit(r.Key(), event)
		return nil
	})
}

func (r *Run) emitLater(event []byte) error {
	return r.update(func(*backend.Effects) error {
		size := len(event)
		for _, earlier := range r.txn.emitted {
			size += len(earlier)
		}
		if len(r.txn.emitted) == maxEvents || size > maxEventsSize {
			return rpc.Errorf(rpc.ResourceExhausted, "too many events; a participant's call may emit %d, with %d bytes together", maxEvents, maxEventsSize).After(rpc.NeverRetry)
		}
		r.call.kind.stats.emitted.Add(1)
		r.txn.emitted = append(r.txn.emitted, event)
		return nil
	})
}

// complete adds the effects that follow from those of a successful handler.
func (r *Run) complete() error {
	k := r.call.kind
	e := &r.effects
	before := &r.input
	if e.Op == store.Delete {
		e.Timers = nil
		return nil
	}
	if r.usedCache || e.Op == store.Check && !r.wroteRows { // else the handler has changed the entity behind the cache
		e.Cache = before.Cache
	}
	if tick := before.Tick; tick != nil && tick.Periodic != "" && !slices.ContainsFunc(e.Timers, named(tick.Name)) {
		next := *tick
		if err := next.Advance(k.backend); err == nil {
			e.Timers = append(e.Timers, next)
		} else {
			k.log.Error().Err(err).Str("method", next.Method).Str("key", r.Key()).Msg("periodic timer stopped: it has no next tick")
		}
	}
	if err := r.completeState(); err != nil || e.Op == store.Check {
		return err
	}
	if err := r.checkRollout(); err != nil {
		return err
	}
	e.State.Position = before.Position
	if !r.replaced {
		e.State.Collections = before.Collections
	}
	if r.wroteRows {
		e.State.Collections, e.Rows = r.collections.txn.Finish()
		k.stats.rowsWritten.Add(uint64(len(e.Rows.Rows)))
	}
	if e.Events != nil {
		e.State.Position = e.Events.End()
	}
	if !e.KeepsAge {
		d := k.declared.Load()
		e.State.Idle = 0
		r.markEntries(d)
		r.renewExpiry(d.timerExpire)
	}
	return nil
}

// completeState writes an entity whose state is unchanged, if other effects need that: its record has the position of
// its events and the directory of its rows, and an entity with a timer exists.
func (r *Run) completeState() (err error) {
	k := r.call.kind
	e := &r.effects
	exists := r.input.Data != nil
	switch patches := e.Events != nil || r.wroteRows; {
	case e.Op != store.Check:
	case exists && patches:
		e.Op = store.Patch
		e.State = r.input.State
	case !exists && (patches || slices.ContainsFunc(e.Timers, func(t backend.Timer) bool { return t.Method != "" })):
		state, invalid := k.cfg.NewState()
		if invalid != nil {
			return r.StateError(invalid)
		}
		if e.Op, e.State = store.Put, state; len(k.declared.Load().Indexes) > 0 {
			_, e.Indexes, err = SystemRun{r}.IndexState(backend.Snapshot{State: state})
		}
	}
	return err
}

// markEntries adds the marks to a handler's write. It turns a Patch into a Put if the stored ones differ.
func (r *Run) markEntries(d *declared) {
	e := &r.effects
	if !r.call.kind.cfg.Durable {
		return
	}
	wanted := d.marksOf(e.State.Schema, d.timerExpire)
	if e.Op == store.Patch {
		if marks.Equal(r.input.Indexes, wanted) {
			return
		}
		e.Op = store.Put
		e.Indexes = r.input.Indexes
	}
	e.Indexes = marks.Replace(e.Indexes, wanted)
}
