package entity

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/meshnode/meshnode/node"
)

// Merge sets how an entity is resolved that has changed on two nodes, which is possible after a
// node was wrongly declared dead or the network was partitioned. fn gets both states, by the time
// of their last change, and returns the state to keep. It may modify and return either, and nil
// stands for newer. The states may have a common history. If fn panics, both copies stay, and the
// merge is retried.
//
// By default newer is kept. Either way, each conflict is counted and logged. A kind with a Store
// has no conflicts. New panics if S is not the state of its kind.
func Merge[S any](fn func(key string, newer, older *S) *S) Option {
	return func(k *kind) {
		if _, ok := k.fresh().(*S); !ok {
			panic(fmt.Sprintf("entity: Merge for %v, but the state of %s is %v", reflect.TypeFor[S](), k.name, reflect.TypeOf(k.fresh()).Elem()))
		}
		k.resolve = func(key string, newer, older any) any {
			if kept := fn(key, newer.(*S), older.(*S)); kept != nil {
				return kept
			}
			return newer
		}
	}
}

// stamp identifies a change of an entity. It is its time in Unix nanoseconds, with a hash of the
// node's name in the low 16 bits to break ties. 0 stands for the new entity, which has no change.
type stamp int64

const stampTick = 1 << 16

// writes tracks when an entity without a store has changed. Handlers do not say whether they write,
// and encoding the state after each call would be slow. So a call first compares the state's hash
// if that was not done for a while, and attributes a difference to the previous call.
//
// Invariant: entity.saved is the hash of the state as of last. Any later change was made by a call
// that began before the second nextCheck.
type writes struct {
	last      stamp
	base      stamp         // of the latest version before last that another node may have too
	called    time.Duration // when the latest call began, since population.began; 0: none since last
	nextCheck uint32        // the second, as in entity.used, from which a call compares the hash
	shared    bool          // another node may have the version last
}

// checkRate is how many bytes of an entity's state are hashed per second, at most.
const checkRate = 16 << 10

// noteCall runs before the handler of an entity without a store.
func (p *population) noteCall(e *entity) {
	w, now := &e.writes, time.Since(p.began)+1
	second := uint32(now / time.Second)
	if w.called == 0 {
		w.nextCheck = max(w.nextCheck, second+1)
	} else if second >= w.nextCheck {
		state, _ := p.encodeGuarded(nil, e.state) // a state that cannot be encoded counts as changed
		p.noteState(e, state)
		w.nextCheck = second + 1 + uint32(len(state)/checkRate)
	}
	w.called = now
}

// noteState records a change if the encoded state differs from the one last seen.
func (p *population) noteState(e *entity, state []byte) {
	if p.store != nil || e.writes.called == 0 {
		return
	}
	if e.saved == 0 {
		e.saved = p.freshSum()
	}
	if hash := sum(state); hash != e.saved || state == nil {
		e.saved = hash
		p.noteWrite(&e.writes)
	}
	e.writes.called = 0
}

// noteWrite records that the latest call has changed an entity.
func (p *population) noteWrite(w *writes) {
	if w.shared {
		w.base, w.shared = w.last, false
	}
	w.last = p.stampAfter(w.last, time.Now().Add(w.called-time.Since(p.began)))
}

// stampAfter returns a stamp of this node that is greater than before, whatever the clocks say.
func (p *population) stampAfter(before stamp, at time.Time) stamp {
	return max(stamp(at.UnixNano()), before+stampTick)&^(stampTick-1) | p.stampID
}

// merge merges the entities of another node's copy into a partition. If it fails, it installs
// nothing, but may have evicted states that a store has.
func (p *population) merge(a *node.Arrival, theirs []moved) error {
	at := p.part(a.Partition)
	at.mu.Lock()
	defer at.mu.Unlock()
	for _, e := range at.all {
		if e.busy != nil {
			return errBusy
		}
		if p.store != nil { // either copy may be stale
			e.state, e.raw = nil, nil
		}
	}
	var install []moved
	var conflicts []string
	for _, other := range theirs {
		var own moved
		if e := at.all[other.Key]; e != nil {
			var err error
			if own, err = p.prepareRecord(e, nil); err != nil { // it cannot be passed to Merge, so it stays
				if other.Written != 0 {
					conflicts = append(conflicts, other.Key)
				}
				continue
			}
		}
		switch {
		case p.store != nil:
			install = append(install, moved{Key: other.Key, Timers: joinTimers(own.Timers, other.Timers)})
		case other.Written == 0 || other.Written == own.Written || other.Written == own.Base:
			// The other copy is unchanged, equal or an ancestor.
		case own.Written == 0 || own.Written == other.Base: // this copy is unchanged or an ancestor
			install = append(install, other)
		default:
			resolved, err := p.resolveConflict(own, other)
			if err != nil {
				return fmt.Errorf("the result of Merge for %s %.128q: %w", p.name, other.Key, err)
			}
			install, conflicts = append(install, resolved), append(conflicts, other.Key)
		}
	}
	for i := range install {
		p.installLocked(at, &install[i])
	}
	log := p.host.node.Logger()
	for _, key := range conflicts {
		log.Warn().Str("kind", p.name).Str("key", key).Str("member", a.From).Bool("by_merge_function", p.resolve != nil).
			Msg("merge conflict: an entity has changed on two nodes")
	}
	a.Conflicts = len(conflicts)
	return nil
}

// resolveConflict combines two copies that have both changed.
func (p *population) resolveConflict(own, other moved) (m moved, err error) {
	newer, older := own, other
	if newer.Written < older.Written {
		newer, older = older, newer
	}
	if isLost(newer.State) {
		newer.State, older.State = older.State, newer.State
	}
	m = moved{
		Key: own.Key, State: newer.State, Timers: joinTimers(newer.Timers, older.Timers),
		Written: p.stampAfter(newer.Written, time.Unix(0, 0)), Base: other.Written,
	}
	if p.resolve == nil {
		return m, nil
	}
	newState, newErr := p.decode(newer.State)
	oldState, oldErr := p.decode(older.State)
	if newErr == nil && oldErr == nil {
		m.State, err = p.encodeGuarded(nil, p.resolve(m.Key, newState, oldState))
	}
	return m, err
}

func isLost(state []byte) bool { return bytes.HasPrefix(state, []byte{lostMarker}) }

// joinTimers returns the preferred timers, and those others whose method is not among them.
func joinTimers(preferred, others []movedTimer) []movedTimer {
	for _, t := range others {
		if !slices.ContainsFunc(preferred, func(p movedTimer) bool { return p.Method == t.Method }) {
			preferred = append(preferred, t)
		}
	}
	return preferred
}
