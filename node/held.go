package node

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/rpc"
)

// heldPartitions is a set of partitions that this node has gained with one table and does not serve
// yet, because hooks fetch their state.
//
// Invariant: it is part of the very view in which the partitions are gained, so no call is served
// too early. done is closed once no hook is waited for.
type heldPartitions struct {
	keyspace   *keyspace
	partitions []uint32 // ascending
	done       chan struct{}

	mu      sync.Mutex
	waiting map[*ownershipHook]*time.Timer
}

// holdLocked returns what is held in the next view, whose tables are new. The caller holds viewMu.
func (r *routing) holdLocked(old, next *view) []*heldPartitions {
	still := old.stillHeld()
	if !next.joined || r.ctx.Err() != nil {
		return still
	}
	for _, k := range r.spaces {
		if h := k.holdLocked(old, next); h != nil {
			still = append(still, h)
		}
	}
	return still
}

// holdLocked returns what this node gains of one service, if hooks want to hold it up.
func (k *keyspace) holdLocked(old, next *view) *heldPartitions {
	var hooks []*ownershipHook
	for _, h := range k.hooks {
		if h.hold > 0 && h.arriving == nil {
			hooks = append(hooks, h)
		}
	}
	before, table := k.tableIn(old), k.tableIn(next)
	if len(hooks) == 0 || old.joined && same(before, table) {
		return nil
	}
	if !old.joined {
		before = nil // until now this node has served nothing
	}
	moves, err := table.Diff(before)
	if err != nil {
		return nil
	}
	gained := moves.Gained(k.cfg.Name)
	if len(gained) == 0 {
		return nil
	}
	h := &heldPartitions{keyspace: k, partitions: gained, done: make(chan struct{}), waiting: make(map[*ownershipHook]*time.Timer)}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, hook := range hooks {
		h.waiting[hook] = time.AfterFunc(hook.hold, func() {
			if h.release(hook) {
				k.stats.add(HoldTimeouts)
				k.log.Warn().Int64("hold_ms", hook.hold.Milliseconds()).Int("partitions", len(gained)).
					Msg("an ownership hook takes too long: serving what was gained without it")
			}
		})
	}
	return h
}

// release stops waiting for a hook. It returns false if nothing waited for that hook.
func (h *heldPartitions) release(hook *ownershipHook) bool {
	h.mu.Lock()
	timer := h.waiting[hook]
	if timer != nil {
		timer.Stop()
		delete(h.waiting, hook)
		if len(h.waiting) == 0 {
			close(h.done)
		}
	}
	h.mu.Unlock()
	if timer != nil && h.over() {
		h.keyspace.forgetHeld()
	}
	return timer != nil
}

// forgetHeld publishes a view without what is no longer held, so that calls need not check it.
func (r *routing) forgetHeld() {
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	old := r.view.Load()
	next := *old
	next.held, next.changed = old.stillHeld(), make(chan struct{})
	r.view.Store(&next)
	close(old.changed)
}

// stillHeld returns what is still held, or nil.
func (v *view) stillHeld() (still []*heldPartitions) {
	for _, h := range v.held {
		if !h.over() {
			still = append(still, h)
		}
	}
	return still
}

// waitsFor reports whether a hook holds something up in v.
func (v *view) waitsFor(hook *ownershipHook) bool {
	return slices.ContainsFunc(v.held, func(h *heldPartitions) bool {
		h.mu.Lock()
		defer h.mu.Unlock()
		return h.waiting[hook] != nil
	})
}

// end stops waiting for all hooks, because the node ends.
func (h *heldPartitions) end() {
	h.mu.Lock()
	hooks := make([]*ownershipHook, 0, len(h.waiting))
	for hook := range h.waiting {
		hooks = append(hooks, hook)
	}
	h.mu.Unlock()
	for _, hook := range hooks {
		h.release(hook)
	}
}

// over reports whether nothing is held any more.
func (h *heldPartitions) over() bool {
	select {
	case <-h.done:
		return true
	default:
		return false
	}
}

// holds returns what holds up a partition of a service, or nil.
func (v *view) holds(service uint64, partition uint32) *heldPartitions {
	for _, h := range v.held {
		if h.keyspace.id != service {
			continue
		}
		if _, found := slices.BinarySearch(h.partitions, partition); found && !h.over() {
			return h
		}
	}
	return nil
}

// awaitPartition waits until something may have changed for a call whose partition is not served in
// v yet. again is closed when that partition is served. The caller then finds out whether it is, or
// is no longer this node's. The error means that the call's time is up.
func awaitPartition(ctx context.Context, v *view, again <-chan struct{}) error {
	select {
	case <-again:
	case <-v.changed:
	case <-ctx.Done():
	}
	return ctx.Err() // several of these may have happened
}

// awaitServing makes a call wait until its partition is served. It returns false if it answered the
// call instead, because its time is up or it cannot wait.
func (s *serving) awaitServing(in *mesh.Incoming, v *view, again <-chan struct{}) bool {
	if in.Inline() {
		s.stats.add(NotOwnerSent)
		_ = in.Reply(uint64(rpc.NotOwner), s.refusal(v, "node %s has just gained partition %d and is not ready to serve it", s.cfg.Name, in.Meta.Partition), nil)
		return false
	}
	if err := awaitPartition(in.Context(), v, again); err != nil {
		_ = in.Reply(uint64(rpc.CodeOf(err)), s.refusal(v, "node %s was not ready to serve partition %d in time", s.cfg.Name, in.Meta.Partition), nil)
		return false
	}
	return true
}
