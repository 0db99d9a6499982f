package node

import (
	"context"

	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/router"
)

// OwnershipChange is what a new table means for this node. Several tables in quick succession may
// be one change.
type OwnershipChange struct {
	// Old and New are the tables before and after. They are immutable.
	Old, New *router.Table
	// OldFingerprint and NewFingerprint are the fingerprints of the two tables.
	OldFingerprint, NewFingerprint router.Fingerprint
	// Gained and Lost are the partitions that this node owns only by New and only by Old,
	// ascending, with their owners by both. The slices are the callback's.
	Gained, Lost router.Moves
	// Moved is how many partitions changed their owner in the whole cluster. New.Diff(Old) returns
	// them all.
	Moved int
	// These members, by name, are the reason why partitions moved. Joined are only in New, and
	// Changed have another weight or zone. Of the members that are only in Old, Crashed are those
	// that exited without announcing it, and Left are the others.
	Joined, Left, Crashed, Changed []string
}

// OnOwnership calls fn whenever the table of a service changes, once the node is ready. The service
// of "cart.Add" is "cart"; "mesh" stands for the table of all members. The first change starts from
// an empty table. Changes come in order and one at a time, and those that happen while fn runs are
// combined. A panic in fn is logged and counted.
//
// fn only notifies: calls do not wait for it. To move state with its keys, use HandOver.
//
// A node that leaves gracefully loses all its partitions, and Stop waits for fn within its drain
// timeout. So fn must not call Stop.
func (n *Node) OnOwnership(service string, fn func(OwnershipChange)) {
	r := n.routing
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	h := &ownershipHook{service: rpcspec.ServiceID(service), fn: fn}
	h.table, _ = r.view.Load().table.With(nil) // a table without members can always be made
	r.followers.hooks = append(r.followers.hooks, h)
	r.notifyLocked(h)
}

// ownershipHook is a callback of OnOwnership. routing.viewMu guards it.
//
// Invariant: while the node has joined and table is not the latest, a goroutine notifies fn.
type ownershipHook struct {
	service uint64
	fn      func(OwnershipChange)
	table   *router.Table // the latest that fn was given
	running chan struct{} // closed when the goroutine exits; nil: there is none
}

// notifyLocked starts the hook's goroutine, unless it is running.
func (r *routing) notifyLocked(h *ownershipHook) {
	if h.running != nil || r.ctx.Err() != nil {
		return
	}
	h.running = make(chan struct{})
	r.followers.running.Go(func() {
		for old, table := r.nextTable(h); table != nil; old, table = r.nextTable(h) {
			c := r.changeOf(old, table)
			_ = r.guarded("ownership hook", func() error { h.fn(c); return nil }) // logs a panic
		}
	})
}

// nextTable returns the next change for a hook. It returns nil if its goroutine must exit.
func (r *routing) nextTable(h *ownershipHook) (old, table *router.Table) {
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	v := r.view.Load()
	if table = v.announced(h.service); v.joined && r.ctx.Err() == nil && !same(h.table, table) {
		old, h.table = h.table, table
		return old, table
	}
	close(h.running)
	h.running = nil
	return nil, nil
}

func (r *routing) changeOf(old, table *router.Table) OwnershipChange {
	moves, _ := table.Diff(old) // all tables of a node have the same parameters
	c := OwnershipChange{Old: old, New: table, OldFingerprint: old.Fingerprint(), NewFingerprint: table.Fingerprint(), Moved: len(moves)}
	for _, m := range moves {
		switch r.cfg.Name {
		case m.To:
			c.Gained = append(c.Gained, m)
		case m.From:
			c.Lost = append(c.Lost, m)
		}
	}
	var gone []string
	c.Joined, gone, c.Changed = compare(old, table)
	c.Left, c.Crashed = r.departed.sort(r.view.Load(), gone)
	return c
}

// waitHooks waits until every hook has been given the latest table and has returned, or ctx is
// done.
func (r *routing) waitHooks(ctx context.Context) {
	r.viewMu.Lock()
	var running []<-chan struct{}
	for _, h := range r.followers.hooks {
		if h.running != nil {
			running = append(running, h.running)
		}
	}
	r.viewMu.Unlock()
	awaitAll(ctx, running...)
}

// same reports whether two tables are equal. Nil equals only nil.
func same(a, b *router.Table) bool {
	return a == b || a != nil && b != nil && a.Fingerprint() == b.Fingerprint()
}
