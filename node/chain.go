package node

import (
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/router"
)

// process identifies one life of a member.
type process struct {
	name string
	boot uint64
}

// record is what this node knows of one partition that it has served, or was the next to serve.
//
// Witnesses also have records, of who holds partitions that they never had. The term of such a
// record is zero.
//
// Invariant: among all nodes' records of a partition, the one with the highest term says where its
// state is. The state is at that node if to is zero, and otherwise at to or further on.
type record struct {
	term    uint64  // grows along the chain of nodes that serve it; close to Unix milliseconds
	to      process // the next node in the chain; zero: nobody yet
	toTerm  uint64  // when it was passed on to that node; below the term of that node's record
	taken   bool    // the hooks of the next node have returned
	early   bool    // with taken: the next node said so before this one had heard of it as a member
	told    bool    // a hook here was told of the gain: the state is here or coming
	from    process // served it before; zero: nobody known; the boot id may be unknown
	fate    Fate    // the fate of from
	granter string  // the node that passed it on to this one
	// owed are other nodes that passed the partition on, now or earlier, without their hooks being
	// told of it. They have yet to learn that somebody has it.
	owed []string
	// waiting are the nodes that it came from, if a hook here lost it before all were done with its
	// gain. They learn that it has arrived when the other hooks are done, or have lost it as well.
	waiting []string
}

// chain keeps the chain of nodes that serve each partition: what this node has, and to whom it
// has passed on what it had. Only nodes with ownership hooks take part.
type chain struct {
	self process

	mu      sync.Mutex
	records map[uint32]record // nil: this node takes no part
	hooks   []*ownershipHook  // those that take part
	mover   *ownershipHook    // the one of them that belongs to a mover; may be nil
	changed chan struct{}     // closed when a record changes
	// asking holds the partitions that may be on their way here: some node was asked to pass them
	// on, and the result has no record yet.
	asking bitset

	resolving chan struct{} // held by a hook for one step of its search for former owners
}

func (c *chain) init(self process) {
	c.self, c.changed, c.resolving = self, make(chan struct{}), make(chan struct{}, 1)
}

// join makes this node take part. If it has joined the cluster, it counts what it owns by the table
// already as served.
func (c *chain) join(table *router.Table, joined bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.records != nil {
		return
	}
	c.records = make(map[uint32]record)
	if joined {
		for _, p := range table.Owned(c.self.name) {
			c.records[p] = record{term: nextTerm(0), told: true, from: c.self, fate: FateMoved}
		}
	}
}

// takesPart reports whether this node has hooks.
func (c *chain) takesPart() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.records != nil
}

func (c *chain) setHooks(hooks []*ownershipHook) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hooks = slices.DeleteFunc(slices.Clone(hooks), func(k *ownershipHook) bool { return k.tablesOnly })
	if i := slices.IndexFunc(hooks, func(k *ownershipHook) bool { return k.arriving != nil }); i >= 0 {
		c.mover = hooks[i]
	}
}

// nextTerm returns a term above the given one. It follows the clock, so that terms are in order
// even where a chain was broken.
func nextTerm(term uint64) uint64 { return max(term+1, uint64(time.Now().UnixMilli())) }

// here reports whether this node is the end of a partition's chain and has not passed it on since.
func (c *chain) here(p uint32) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, ok := c.records[p]
	return ok && r.to == process{}
}

// hasLocked reports whether some hook was told of a partition's gain and not yet of its loss.
func (c *chain) hasLocked(p uint32) bool {
	return slices.ContainsFunc(c.hooks, func(k *ownershipHook) bool { return k.has.contains(p) })
}

// comingLocked reports whether the mover still fetches a partition's state, or is about to.
func (c *chain) comingLocked(p uint32) bool {
	m := c.mover
	return m != nil && (m.arriving.owes(p) || m.has.contains(p) && !m.done.contains(p))
}

// moverHas reports whether the mover was told of a partition's gain and not yet of its loss.
func (c *chain) moverHas(p uint32) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mover != nil && c.mover.has.contains(p)
}

// owedOf returns those of partitions that the mover owes.
func (c *chain) owedOf(partitions []uint32) (owed []uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range partitions {
		if c.mover.arriving.owes(p) {
			owed = append(owed, p)
		}
	}
	return owed
}

// shared reports whether more than one hook takes part.
func (c *chain) shared() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.hooks) > 1
}

// pokeMover makes the mover fetch what it owes. The caller is the goroutine of a hook.
func (c *chain) pokeMover() {
	c.mu.Lock()
	m := c.mover
	c.mu.Unlock()
	if m != nil {
		m.poke()
	}
}

// accept records that a partition has come here.
func (c *chain) accept(p uint32, r record) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.putLocked(p, r)
}

// putLocked records that a partition has come here again. It keeps the nodes that were still owed
// the news.
func (c *chain) putLocked(p uint32, r record) {
	if old := c.records[p]; !old.told && !old.taken && old.granter != "" {
		r.owed = slices.Concat(r.owed, old.creditors())
		slices.Sort(r.owed)
		r.owed = slices.Compact(r.owed)
	}
	c.records[p] = r
}

// creditors returns the nodes that must learn that somebody has what came from them.
func (r *record) creditors() []string {
	if r.granter == "" {
		return r.owed
	}
	return append(slices.Clone(r.owed), r.granter)
}

// ask records that other nodes are being asked for partitions, or, if asked is false, that the
// results have records.
func (c *chain) ask(partitions []uint32, asked bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range partitions {
		if asked {
			c.asking.add(p)
		} else {
			c.asking.remove(p)
		}
	}
}

// conclude records that a partition has no holder any more, provided that this node still uses v's
// table. claim also looks at the table under mu. So a node that has asked since the table changed,
// and was told that there is no record, was told the truth.
func (c *chain) conclude(k *keyspace, v *view, p uint32, r record) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if same(k.tableIn(k.view.Load()), k.tableIn(v)) {
		c.putLocked(p, r)
	}
}

// takeBack makes this node the end of the chain again, and reports whether it did. It does so if
// the next node never confirmed the partition, and the chain is not known beyond that node. latest
// is the highest term that is known. As in conclude, this node must still use v's table.
func (c *chain) takeBack(k *keyspace, v *view, p uint32, latest uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.records[p]
	if r.to == (process{}) || r.taken || latest > r.toTerm || !same(k.tableIn(k.view.Load()), k.tableIn(v)) {
		return false
	}
	r.owed = slices.Concat(r.owed, []string{r.to.name}) // it may live, and still expect the state
	c.records[p] = r.takenBack()
	return true
}

// takenBack returns the record of a partition that has not reached the next node after all.
func (r record) takenBack() record {
	r.to, r.term = process{}, nextTerm(r.toTerm)
	return r
}

// begin prepares the hook k to be told of gains. It leaves out partitions that were passed on since
// they came here.
func (c *chain) begin(k *ownershipHook, gained []uint32) []Gain {
	c.mu.Lock()
	defer c.mu.Unlock()
	v := k.keyspace.view.Load() // members may have ended since they were asked
	gains := make([]Gain, 0, len(gained))
	for _, p := range gained {
		r, ok := c.records[p]
		source := r
		if k.arriving.owes(p) { // the other hook may have lost it by now, which changes the record
			source = k.arriving.owed[p]
			delete(k.arriving.owed, p)
		}
		if !ok || r.to != (process{}) {
			continue
		}
		g := Gain{Partition: p, From: source.from.name, Fate: k.keyspace.departed.since(v, source.from, source.fate)}
		if k.late && r.told {
			g.From, g.Fate = c.self.name, FateMoved
		}
		gains = append(gains, g)
		k.has.add(p)
		if m := c.mover; m != nil && !m.has.contains(p) && !m.arriving.owes(p) {
			m.arriving.owed[p] = r
		}
		r.told = true
		c.records[p] = r
	}
	return gains
}

// finish records that the hook k has returned from gains. It returns the partitions that all hooks
// now have, by the name of each node to tell: those that passed them on, those that their state
// comes from, and the witnesses by table. Witnesses by the latest table are told as well, because
// another hook may have renewed them while k was busy.
func (c *chain) finish(k *ownershipHook, table *router.Table, gained []uint32) map[string][]uint32 {
	c.mu.Lock()
	defer c.mu.Unlock()
	confirmed := make(map[string][]uint32)
	var witnesses []string
	latest := k.keyspace.tableIn(k.keyspace.view.Load())
	for _, p := range gained {
		if !k.has.contains(p) {
			continue
		}
		k.done.add(p)
		if !c.doneLocked(p) {
			continue
		}
		r := c.records[p]
		witnesses = k.keyspace.appendWitnesses(table, p, witnesses[:0])
		if len(c.hooks) > 1 && latest != table {
			witnesses = k.keyspace.appendWitnesses(latest, p, witnesses)
		}
		for _, name := range slices.Concat(r.creditors(), r.waiting, witnesses, []string{r.from.name}) {
			c.addConfirmed(confirmed, name, p)
		}
		r.waiting = nil
		c.records[p] = r
	}
	return confirmed
}

// doneLocked reports whether all hooks are done with the gain of a partition.
func (c *chain) doneLocked(p uint32) bool {
	return !slices.ContainsFunc(c.hooks, func(k *ownershipHook) bool { return !k.done.contains(p) })
}

// addConfirmed adds a partition to those that another node is told of, once.
func (c *chain) addConfirmed(confirmed map[string][]uint32, name string, p uint32) {
	if list := confirmed[name]; name != "" && name != c.self.name && (len(list) == 0 || list[len(list)-1] != p) {
		confirmed[name] = append(list, p)
	}
}

// lost records that the hook k has returned from losses. It returns the partitions that go on
// without having been confirmed, by the name of each node that waits for that.
func (c *chain) lost(k *ownershipHook, lost router.Moves) map[string][]uint32 {
	c.mu.Lock()
	defer c.mu.Unlock()
	confirmed := make(map[string][]uint32)
	for _, m := range lost {
		p := m.Partition
		done := c.doneLocked(p)
		k.has.remove(p)
		k.done.remove(p)
		r, ok := c.records[p]
		if !ok || !r.told {
			continue
		}
		if !done {
			r.waiting = slices.Concat(r.waiting, r.creditors(), []string{r.from.name})
		}
		if !c.hasLocked(p) && !c.comingLocked(p) {
			for _, name := range r.waiting {
				c.addConfirmed(confirmed, name, p)
			}
			r.waiting = nil
		}
		r.from, r.fate, r.granter, r.owed = c.self, FateMoved, "", nil
		c.records[p] = r
	}
	c.pokeLocked()
	return confirmed
}

func (c *chain) pokeLocked() {
	close(c.changed)
	c.changed = make(chan struct{})
}
