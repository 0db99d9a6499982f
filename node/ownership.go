package node

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// Fate is what became of the node that served a partition before this one.
type Fate uint8

// The fates.
const (
	// FateNew: no live member knows of a node that served the partition.
	FateNew Fate = iota
	// FateMoved: the node is alive and no longer serves the partition. It may be this node itself,
	// if it lost the partition and nobody else has served it since.
	FateMoved
	// FateLeft: the node is leaving gracefully, or has left. Until it has left, it answers: it
	// waits for the hooks of the nodes that gain its partitions, within the bounds of Node.Stop.
	FateLeft
	// FateCrashed: the node ended without announcing it, or does not answer. What it alone knew is
	// lost, or comes back with it.
	FateCrashed
)

// String returns "new", "moved", "left" or "crashed".
func (f Fate) String() string {
	if names := [...]string{"new", "moved", "left", "crashed"}; int(f) < len(names) {
		return names[f]
	}
	return fmt.Sprintf("fate(%d)", uint8(f))
}

// Gain is a partition that came to this node.
type Gain struct {
	Partition uint32
	// From is the node that served the partition last, which need not be the owner by this node's
	// former table. It is empty if Fate is FateNew.
	From string
	Fate Fate
}

// OwnershipChange is what a new table means for this node. Several tables in quick succession may
// be one change. If this node both loses and gains by a table, that makes two changes. It is told
// of the losses at once, and of the gains once their former owners are known. Old and New of the
// second change are the same table.
type OwnershipChange struct {
	// Old and New are the tables before and after. They are immutable.
	Old, New *router.Table
	// OldFingerprint and NewFingerprint are the fingerprints of the two tables.
	OldFingerprint, NewFingerprint router.Fingerprint
	// Gained are the partitions that came to this node, ascending, with the nodes that served them
	// last. The slice is the hook's.
	Gained []Gain
	// Lost are the partitions that left this node, ascending, with their owners by New. Another
	// node may serve a partition in the end. That node learns from its Gained that the partition
	// comes from this one. The slice is the hook's.
	Lost router.Moves
	// Moved is how many partitions changed their owner in the whole cluster. New.Diff(Old) returns
	// them all.
	Moved int
	// These members, by name, are the reason why partitions moved. Joined are only in New, and
	// Changed have another weight or zone. Of the members that are only in Old, Crashed are those
	// that ended without announcing it, and Left are the others.
	Joined, Left, Crashed, Changed []string
}

// OwnershipOption is a property of a hook.
type OwnershipOption func(*ownershipHook)

// HoldServing makes calls with keys that this node has just gained wait until the hook has
// returned, so that it can fetch their state. They wait at most atMost, and within their own
// deadlines. Inline handlers cannot wait: their calls are refused, and the callers send them again.
// The former owners are asked before the hook is called. That may take up to half of atMost, but no
// more than 5 s.
func HoldServing(atMost time.Duration) OwnershipOption {
	return func(h *ownershipHook) { h.hold = atMost }
}

// TablesOnly makes a hook follow the tables alone. It is told of gains as soon as of losses, and
// nobody is asked for the former owners. So every Gain has an empty From and FateNew. It is for
// programs that find the state of a partition by themselves.
func TablesOnly() OwnershipOption {
	return func(h *ownershipHook) { h.tablesOnly = true }
}

// OnOwnership calls fn at each change of what this node owns of a service, once the node is ready.
// The keys of a service belong to the members that serve it. "mesh" stands for the mesh itself,
// whose keys belong to all members. The service of "cart.Add" is "cart". The first change is from
// nothing to what it owns then. Changes come in order, one at a time, each from where the last one
// ended. Those that come while fn runs are combined into one. If fn panics or ends its goroutine
// (runtime.Goexit), that is logged and counted. fn must not call Stop, which would wait for it.
//
// What Gain.From promises: among nodes that have hooks, a partition passes from one to the next in
// a chain. The next node's hook is told of the gain only after the former node's hook was told of
// the loss and has returned. From is that former node. The node waits for that, but not for ever.
// It passes over a former owner that falls silent or takes longer than half of HoldServing (2 s
// without it, at most 5 s). That time begins only when no Handover fetches one of the partitions
// for a former owner any more. Register hooks on every node that owns keys, because a node without
// hooks takes no part in the chain. If a hook is registered on a ready node, it is told that the
// partitions already served there come from the node itself.
//
// A node that leaves gracefully is told that it loses everything. Stop waits for fn, and for the
// hooks of the nodes that gain the partitions, within its context. Close does not wait for them for
// long.
func (n *Node) OnOwnership(service string, fn func(OwnershipChange), opts ...OwnershipOption) {
	h := &ownershipHook{fn: fn}
	for _, o := range opts {
		o(h)
	}
	n.routing.viewMu.Lock()
	defer n.routing.viewMu.Unlock()
	v := n.routing.view.Load()
	k := n.routing.spaceLocked(service)
	h.keyspace = k
	if !h.tablesOnly {
		k.chain.join(k.tableIn(v), v.joined)
	}
	h.late = v.joined
	k.hooks = append(k.hooks, h)
	k.chain.setHooks(k.hooks)
	h.poke()
}

// keyspace is the ownership of the keys of one service, as this node's hooks follow it.
type keyspace struct {
	*routing
	service string
	id      uint64           // of the service
	hooks   []*ownershipHook // under viewMu
	chain   chain
	mover   atomic.Pointer[mover] // nil: the node does not hand over the service's state
}

// tableIn returns the table of the service in a view.
func (k *keyspace) tableIn(v *view) *router.Table { return v.announced(k.id) }

// spaceLocked returns the keyspace of a service, and makes it if there is none. The caller holds
// viewMu.
func (r *routing) spaceLocked(service string) *keyspace {
	for _, k := range r.spaces {
		if k.service == service {
			return k
		}
	}
	k := &keyspace{routing: r, service: service, id: rpc.ServiceID(service)}
	k.chain.init(process{r.cfg.Name, r.boot})
	r.spaces = append(r.spaces[:len(r.spaces):len(r.spaces)], k)
	return k
}

// allSpaces returns the keyspaces with hooks. The caller must not change the slice.
func (r *routing) allSpaces() []*keyspace {
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	return r.spaces
}

// findSpace returns the keyspace of a service, or nil if it has no hooks.
func (r *routing) findSpace(service string) *keyspace {
	for _, k := range r.allSpaces() {
		if k.service == service {
			return k
		}
	}
	return nil
}

// changeOf returns what moved in the cluster from one table to the next. The caller adds the gains
// and losses of this node.
func (r *routing) changeOf(old, table *router.Table) (c OwnershipChange, err error) {
	if old == nil {
		old, _ = router.New(nil, table.Params())
	}
	c = OwnershipChange{
		Old: old, New: table, OldFingerprint: old.Fingerprint(), NewFingerprint: table.Fingerprint(),
	}
	if old == table {
		return c, nil
	}
	moves, err := table.Diff(old)
	if err != nil {
		return c, err
	}
	c.Moved = len(moves)
	var gone []string
	c.Joined, gone, c.Changed = compare(old, table)
	c.Left, c.Crashed = r.departed.sort(r.view.Load(), gone)
	return c, nil
}

// waitHooks waits until every hook knows of the latest table, or ctx ends.
func (r *routing) waitHooks(ctx context.Context) {
	r.viewMu.Lock()
	var hooks []*ownershipHook
	for _, k := range r.spaces {
		hooks = append(hooks, k.hooks...)
	}
	r.viewMu.Unlock()
	for _, h := range hooks {
		h.mu.Lock()
		idle := h.idle
		h.mu.Unlock()
		if idle == nil {
			continue
		}
		select {
		case <-idle:
		case <-ctx.Done():
			return
		}
	}
}
