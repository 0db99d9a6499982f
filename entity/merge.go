package entity

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/entities/feed"
	"github.com/meshnode/meshnode/node"
)

// Merge sets how to resolve a conflict, in which an entity has changed on two nodes. That can
// happen after a network partition, or after a node was wrongly declared dead. fn receives both
// states, ordered by their last change, and returns the state to keep; nil means newer. It may
// modify and return either. The states may have a common history. If fn panics, both copies are
// kept and the merge is retried.
//
// Without Merge, or if either state cannot be decoded, the newer state wins. Every conflict is
// counted and logged. A durable kind has no conflicts. New panics if S is not the kind's state
// type.
func Merge[S any](fn func(key string, newer, older *S) *S) Option {
	return func(k *kind) {
		mustBeStateOf[S](k, "Merge")
		k.resolve = func(key string, newer, older any) any {
			if kept := fn(key, newer.(*S), older.(*S)); kept != nil {
				return kept
			}
			return newer
		}
	}
}

// stamp identifies a write to an entity. It is the time in Unix nanoseconds, with a hash of the
// node's name in the low 16 bits to break ties. 0 means never written.
type stamp int64

const stampTick = 1 << 16

// writeTracker tracks when an in-memory entity was last written. Handlers do not report
// writes, and encoding the state after each call would be slow. Instead, a call periodically
// compares the state's hash before it runs, and attributes a difference to the previous call.
//
// Invariant: entity.saved is the hash of the state as of last. Any later write was made by a call
// that started before nextCheck.
type writeTracker struct {
	last      stamp
	base      stamp         // the latest version before last that another node may also have
	called    time.Duration // start of the latest call, since registry.start; 0 if none since the last check
	nextCheck uint32        // when the hash is next compared, in the unit of entity.lastUsed
	shared    bool          // another node may have the version last
}

// checkRate limits how many bytes of an entity's state are hashed per second.
const checkRate = 16 << 10

// noteCall records the start of a call to an in-memory entity, and checks for an earlier
// write if a check is due.
func (r *registry) noteCall(e *entity) {
	w, now := &e.writes, time.Since(r.start)+1
	second := uint32(now / time.Second)
	if w.called == 0 {
		w.nextCheck = max(w.nextCheck, second+1)
	} else if second >= w.nextCheck {
		state, _ := r.encodeGuarded(nil, e.state) // a state that cannot be encoded counts as changed
		r.noteState(e, state)
		w.nextCheck = second + 1 + uint32(len(state)/checkRate)
	}
	w.called = now
}

// noteState records a write if the encoded state differs from the one last seen. It does nothing
// if the entity has had no call since the last check.
func (r *registry) noteState(e *entity, state []byte) {
	if e.writes.called == 0 {
		return
	}
	if e.saved == 0 {
		e.saved = r.initialHash()
	}
	if hash := stateHash(state); hash != e.saved || state == nil {
		e.saved = hash
		r.noteWrite(&e.writes)
	}
	e.writes.called = 0
}

// noteWrite records that the latest call has changed an entity.
func (r *registry) noteWrite(w *writeTracker) {
	if w.shared {
		w.base, w.shared = w.last, false
	}
	w.last = r.stampAfter(w.last, time.Now().Add(w.called-time.Since(r.start)))
}

// stampAfter returns this node's stamp for the given time. It is greater than before even if clocks
// are skewed.
func (r *registry) stampAfter(before stamp, when time.Time) stamp {
	return max(stamp(when.UnixNano()), before+stampTick)&^(stampTick-1) | r.stampID
}

// merge merges theirs, the records sent by a.From, into this node's copy of a.Partition. If it
// fails, it installs nothing.
func (r *registry) merge(a *node.Arrival, theirs []record) error {
	sh := r.shard(a.Partition)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for _, e := range sh.all {
		if e.holder != nil {
			return errBusy
		}
	}
	var install []record
	var conflicts []string
	for _, other := range theirs {
		var own record
		if e := sh.all[other.Key]; e != nil {
			var err error
			if own, err = r.prepareRecord(sh, e, nil); err != nil { // it cannot be passed to Merge, so keep the local copy
				if other.Written != 0 {
					conflicts = append(conflicts, other.Key)
				}
				continue
			}
		}
		switch {
		case other.Written == 0 || other.Written == own.Written || other.Written == own.Base:
			// The other copy is unchanged, equal or an ancestor.
		case own.Written == 0 || own.Written == other.Base: // this copy is unchanged or an ancestor
			install = append(install, other)
		default:
			resolved, err := r.resolveConflict(own, other)
			if err != nil {
				return fmt.Errorf("the result of Merge for %s %.128q: %w", r.name, other.Key, err)
			}
			install, conflicts = append(install, resolved), append(conflicts, other.Key)
		}
	}
	for i := range install {
		r.installLocked(sh, &install[i])
	}
	log := r.host.node.Logger()
	for _, key := range conflicts {
		log.Warn().Str("kind", r.name).Str("key", key).Str("member", a.From).Bool("by_merge_function", r.resolve != nil).
			Msg("merge conflict: an entity has changed on two nodes")
	}
	a.Conflicts = len(conflicts)
	return nil
}

// resolveConflict combines two copies that have both changed.
func (r *registry) resolveConflict(own, other record) (m record, err error) {
	newer, older := own, other
	if newer.Written < older.Written {
		newer, older = older, newer
	}
	if isLost(newer.State) {
		newer.State, newer.Schema, older.State = older.State, older.Schema, newer.State
	}
	m = record{
		Key: own.Key, State: newer.State, Schema: newer.Schema, Timers: joinTimers(newer.Timers, older.Timers),
		Written: r.stampAfter(newer.Written, time.Unix(0, 0)), Base: other.Written,
		Position: feed.Merged(newer.Position, older.Position, time.Now()),
	}
	if r.resolve == nil {
		return m, nil
	}
	newState, newErr := r.decodeVersioned(m.Key, newer.Schema, newer.State)
	oldState, oldErr := r.decodeVersioned(m.Key, older.Schema, older.State)
	if newErr == nil && oldErr == nil {
		m.State, err = r.encodeGuarded(nil, r.resolve(m.Key, newState, oldState))
		m.Schema = r.schema
	}
	return m, err
}

func isLost(state []byte) bool { return bytes.HasPrefix(state, []byte{lostMarker}) }

// joinTimers returns the union of two timer lists. For a name in both, preferred wins.
func joinTimers(preferred, others []timerRecord) []timerRecord {
	for _, t := range others {
		if !slices.ContainsFunc(preferred, func(o timerRecord) bool { return o.Name == t.Name }) {
			preferred = append(preferred, t)
		}
	}
	return preferred
}
