package node

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// maxHistory is how many changes of the table a node remembers.
const maxHistory = 16

// TableChange is one change of a node's table.
type TableChange struct {
	At       time.Time `json:"at"`
	Old      string    `json:"old"` // fingerprints, 16 hex digits
	New      string    `json:"new"`
	Owners   int       `json:"owners"`             // members in the new table
	Services []string  `json:"services,omitempty"` // whose table it is, as far as the node knows their names; empty: of all
	Joined   []string  `json:"joined,omitempty"`   // members that only the new table has
	Left     []string  `json:"left,omitempty"`     // gone from the new table, but not crashed
	Crashed  []string  `json:"crashed,omitempty"`  // members that ended without announcing it
	Changed  []string  `json:"changed,omitempty"`  // members with another weight or zone
	Moved    int       `json:"moved"`              // partitions that changed their owner
	Required int       `json:"required"`           // those that had to: to or from members that came or went
	Gained   int       `json:"gained"`             // by the node
	Lost     int       `json:"lost"`               // by the node
}

// noteLocked records how the tables of next differ from those of old. The caller holds viewMu.
func (r *routing) noteLocked(next, old *view) {
	type tables struct{ old, now *router.Table }
	mesh, of := tables{old.table, next.table}, make(map[tables][]string)
	var pairs []tables // of the services, in the order of their names: a simulation repeats itself
	r.announcedMu.Lock()
	names := r.announced.served.all()
	r.announcedMu.Unlock()
	for _, name := range names {
		id := rpc.ServiceID(name)
		t := tables{old.tableOf(id), next.tableOf(id)}
		if of[t] == nil && t != mesh {
			pairs = append(pairs, t)
		}
		of[t] = append(of[t], name)
	}
	if mesh.old != mesh.now {
		services := append([]string{meshName}, of[mesh]...)
		if len(services) > len(names) {
			services = nil
		}
		r.countLocked(r.recordLocked(next, mesh.old, mesh.now, services))
	}
	for _, t := range pairs {
		if !same(t.old, t.now) {
			r.recordLocked(next, t.old, t.now, of[t])
		}
	}
}

// countLocked counts a change of the table of the mesh itself.
func (r *routing) countLocked(c TableChange) {
	r.stats.add(TableChanges)
	r.stats.counts[MovedPartitions].Add(uint64(c.Moved))
	r.stats.counts[GainedPartitions].Add(uint64(c.Gained))
	r.stats.counts[LostPartitions].Add(uint64(c.Lost))
}

// recordLocked logs and remembers a change of a table, and returns it. Nil stands for an empty one.
func (r *routing) recordLocked(next *view, old, table *router.Table, services []string) (c TableChange) {
	if !r.cfg.Sim.Hooks.Accounts() {
		return c
	}
	none, _ := next.table.With(nil) // a table without members can always be made
	old, table = cmp.Or(old, none), cmp.Or(table, none)
	c = TableChange{
		At: time.Now(), Old: old.Fingerprint().String(), New: table.Fingerprint().String(), Owners: table.Len(), Services: services,
	}
	var gone []string
	c.Joined, gone, c.Changed = compare(old, table)
	c.Left, c.Crashed = r.departed.sort(next, gone)
	moves, err := r.cfg.Sim.Hooks.Diff(old, table)
	if err != nil {
		r.log.Error().Err(err).Msg("tables cannot be compared")
		return c
	}
	c.Moved = len(moves)
	for _, m := range moves {
		switch r.cfg.Name {
		case m.To:
			c.Gained++
		case m.From:
			c.Lost++
		}
		if old.Len() == 0 || !table.Has(m.From) || !old.Has(m.To) {
			c.Required++
		}
	}
	event := r.log.Info()
	if services != nil {
		event.Strs("services", services)
	}
	event.Int("owners", c.Owners).Str("fingerprint", c.New).Strs("joined", c.Joined).Strs("left", c.Left).
		Strs("crashed", c.Crashed).Int("moved", c.Moved).Int("gained", c.Gained).Int("lost", c.Lost).Msg("ownership changed")
	r.history = append(r.history[max(len(r.history)-maxHistory+1, 0):], c)
	if old.Len() > 0 { // else this node has only learned of its mesh, and nothing has moved
		r.journal.add(Event{Kind: EventMoved, Change: &c})
	}
	return c
}

// compare returns the names of the members that differ.
func compare(old, table *router.Table) (joined, gone, changed []string) {
	for _, m := range table.Members() {
		was, ok := old.Member(m.Name)
		switch {
		case !ok:
			joined = append(joined, m.Name)
		case was != m:
			changed = append(changed, m.Name)
		}
	}
	for _, m := range old.Members() {
		if !table.Has(m.Name) {
			gone = append(gone, m.Name)
		}
	}
	return joined, gone, changed
}

// History returns the latest changes of the node's tables, the last one last. These are the tables
// of the mesh itself, and of the services that this node serves. The slice is the caller's.
func (n *Node) History() []TableChange {
	n.routing.viewMu.Lock()
	defer n.routing.viewMu.Unlock()
	return append([]TableChange(nil), n.routing.history...)
}

// historyOf returns the changes of one service's table that the node has noted. It notes none of
// services that it does not serve.
func (n *Node) historyOf(service uint64) (changes []TableChange) {
	n.routing.announcedMu.Lock()
	names := append(n.routing.announced.served.all(), meshName)
	n.routing.announcedMu.Unlock()
	at := slices.IndexFunc(names, func(name string) bool { return rpc.ServiceID(name) == service })
	if at < 0 {
		return []TableChange{}
	}
	return slices.DeleteFunc(n.History(), func(c TableChange) bool {
		return c.Services != nil && !slices.Contains(c.Services, names[at])
	})
}

// Bounds of what a node remembers of members that have ended.
const (
	maxDepartures      = 64
	maxDepartureTables = 8 // only the latest ones keep their tables
)

// departure records the end of a member's process.
type departure struct {
	process
	fate   Fate        // FateLeft or FateCrashed
	at     time.Time   // when this node learned of it
	tables *placements // this node's tables at that time; nil: not kept
}

// departures remembers how members ended, the latest last.
type departures struct {
	mu   sync.Mutex
	list []departure
}

// note remembers the members of old that are gone, or that another process of the same name has
// replaced. If keep is true, it also keeps the tables of old.
func (d *departures) note(old *view, next *membership.Snapshot, keep bool) {
	eachChange(old.members.Members, next.Members, func(was, now *membership.Member) {
		if was == nil || now != nil && now.Boot == was.Boot {
			return
		}
		gone := departure{process: process{was.Name, was.Boot}, fate: FateCrashed, at: time.Now()}
		if was.State == membership.StateDraining {
			gone.fate = FateLeft
		}
		if keep {
			gone.tables = &placements{old.placement, old.services}
		}
		d.add(gone)
	})
}

func (d *departures) add(gone departure) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.list = append(slices.Clone(d.list[max(len(d.list)-maxDepartures+1, 0):]), gone)
	if i := len(d.list) - 1 - maxDepartureTables; i >= 0 {
		d.list[i].tables = nil
	}
}

// fate returns what became of the member called name. It is FateMoved if the member lives.
func (d *departures) fate(v *view, name string) Fate {
	if m, live := v.members.Find(name); live {
		if m.State == membership.StateDraining {
			return FateLeft
		}
		return FateMoved
	}
	fate, _ := d.fateOf(name)
	return fate
}

// sort divides the names that a table has lost into crashed members and others. The others are
// leaving, have left, or live and own nothing for now. A joining member is a new process, so the
// fate of its former process decides. v is the view to judge by.
func (d *departures) sort(v *view, gone []string) (left, crashed []string) {
	for _, name := range gone {
		fate := d.fate(v, name)
		if m, live := v.members.Find(name); live && m.State == membership.StateJoining {
			if former, known := d.fateOf(name); known {
				fate = former
			}
		}
		if fate == FateCrashed {
			crashed = append(crashed, name)
		} else {
			left = append(left, name)
		}
	}
	return left, crashed
}

// fateOf returns how the latest ended process of a name ended, and whether this node remembers one.
func (d *departures) fateOf(name string) (fate Fate, known bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, gone := range slices.Backward(d.list) {
		if gone.name == name {
			return gone.fate, true
		}
	}
	return FateCrashed, false
}

// end returns how a process ended, and whether this node remembers it. For a live process it
// returns FateMoved.
func (d *departures) end(v *view, p process) (fate Fate, known bool) {
	if v.lives(p) {
		return FateMoved, true
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, gone := range slices.Backward(d.list) {
		if gone.process == p {
			return gone.fate, true
		}
	}
	return FateCrashed, false
}

// heard reports whether this node has heard of a process as a member, and remembers it.
func (d *departures) heard(v *view, p process) bool {
	_, known := d.end(v, p)
	return known
}

// since returns the present fate of a process, given the fate that was reported earlier.
func (d *departures) since(v *view, p process, told Fate) Fate {
	if told != FateMoved && told != FateLeft {
		return told
	}
	m, live := v.members.Find(p.name)
	switch {
	case live && (p.boot == 0 || m.Boot == p.boot):
		if m.State == membership.StateDraining {
			return FateLeft
		}
	case p.boot == 0:
		if fate, known := d.fateOf(p.name); known {
			return fate
		}
	default:
		if fate, known := d.end(v, p); known {
			return fate
		}
	}
	return told
}

// owner returns the ended process that owned a partition of a service last, and when this node
// learned of its end, in Unix milliseconds.
func (d *departures) owner(v *view, service uint64, p uint32) (a claimAnswer, term uint64, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, gone := range slices.Backward(d.list) {
		if gone.tables != nil && gone.tables.announced(service).Owner(p) == gone.name && !v.lives(gone.process) {
			return claimAnswer{state: ClaimEnded, node: gone.process, fate: gone.fate}, uint64(gone.at.UnixMilli()), true
		}
	}
	return claimAnswer{}, 0, false
}
