package node

import (
	"context"

	"github.com/meshnode/meshnode/node/internal/deadline"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/transport/wire"
)

// OwnershipChange is the difference between two ownership tables. Updates in quick succession may
// be combined into one change.
type OwnershipChange struct {
	// Old and New are the tables before and after. They are immutable.
	Old, New *router.Table
	// OldFingerprint and NewFingerprint are the fingerprints of the two tables.
	OldFingerprint, NewFingerprint router.Fingerprint
	// Gained and Lost are the partitions that moved to and from this node, in ascending order, each
	// with its old and new owner. The callback may keep the slices.
	Gained, Lost router.Moves
	// Moved is how many partitions changed their owner in the whole cluster. New.Diff(Old) returns
	// them all.
	Moved int
	// These members, by name, are the reason why partitions moved. Joined are only in New, and
	// Changed have another weight or zone. Of the members that are only in Old, Crashed are those
	// that exited without announcing it, and Left are the others.
	Joined, Left, Crashed, Changed []string
}

func (n *core) OnOwnership(service string, fn func(OwnershipChange)) {
	h := &ownershipHook{service: wire.ServiceID(service), fn: fn}
	h.table, _ = n.ClusterTable().With(nil) // a table without members can always be made
	n.life.mu.Lock()
	n.life.hooks = append(n.life.hooks, h)
	n.life.mu.Unlock()
	n.router.Subscribe(func(_, _ *routing.View) { n.notify(h) })
	n.notify(h)
}

// ownershipHook is a callback of OnOwnership. lifecycle.mu guards it.
//
// Invariant: while the node has joined and table is not the latest, a goroutine is calling fn.
type ownershipHook struct {
	service uint64
	fn      func(OwnershipChange)
	table   *router.Table // the table that was last passed to fn
	running chan struct{} // closed when the goroutine exits; nil: there is none
}

// notify starts the hook's goroutine, unless it is running.
func (n *core) notify(h *ownershipHook) {
	n.life.mu.Lock()
	defer n.life.mu.Unlock()
	if h.running != nil || n.ctx.Err() != nil {
		return
	}
	h.running = make(chan struct{})
	n.life.callbacks.Go(func() {
		for old, table := n.nextTable(h); table != nil; old, table = n.nextTable(h) {
			c := n.changeOf(old, table)
			_ = n.guard.Run("ownership hook", func() error { h.fn(c); return nil }) // logs a panic
		}
	})
}

// nextTable returns the next change for a hook. It returns nil if its goroutine must exit.
func (n *core) nextTable(h *ownershipHook) (old, table *router.Table) {
	n.life.mu.Lock()
	defer n.life.mu.Unlock()
	v := n.router.View()
	if table = v.Announced(h.service); v.Joined && n.ctx.Err() == nil && h.table.Fingerprint() != table.Fingerprint() {
		old = h.table
		h.table = table
		return old, table
	}
	close(h.running)
	h.running = nil
	return nil, nil
}

func (n *core) changeOf(old, table *router.Table) OwnershipChange {
	moves, _ := table.Diff(old) // all tables of a node have the same parameters
	c := OwnershipChange{Old: old, New: table, OldFingerprint: old.Fingerprint(), NewFingerprint: table.Fingerprint(), Moved: len(moves)}
	for _, m := range moves {
		switch n.cfg.Name {
		case m.To:
			c.Gained = append(c.Gained, m)
		case m.From:
			c.Lost = append(c.Lost, m)
		}
	}
	c.Joined, c.Left, c.Crashed, c.Changed = n.router.Journal.Compare(n.router.Members(), old, table)
	return c
}

// waitHooks waits until every hook has returned from the latest table, or ctx is done.
func (n *core) waitHooks(ctx context.Context) {
	n.life.mu.Lock()
	hooks := n.life.hooks
	n.life.mu.Unlock()
	for _, h := range hooks {
		n.notify(h) // a view is published before its subscribers run
		n.life.mu.Lock()
		running := h.running
		n.life.mu.Unlock()
		if running != nil {
			deadline.AwaitAll(ctx, running)
		}
	}
}
