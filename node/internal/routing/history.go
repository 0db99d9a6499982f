package routing

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/router"
)

// maxHistory is how many changes of the table a node remembers.
const maxHistory = 16

// noteLocked records how the tables of next differ from those of old. The caller holds viewMu.
func (r *Router) noteLocked(next, old *View) {
	type tables struct{ old, now *router.Table }
	mesh, of := tables{old.Table, next.Table}, make(map[tables][]string)
	var pairs []tables // of the services, in the order of their names: a simulation repeats itself
	names := r.Services()
	for _, name := range names {
		id := rpcspec.ServiceID(name)
		t := tables{old.tableOf(id), next.tableOf(id)}
		if of[t] == nil && t != mesh {
			pairs = append(pairs, t)
		}
		of[t] = append(of[t], name)
	}
	if mesh.old != mesh.now {
		services := append([]string{MeshName}, of[mesh]...)
		if len(services) > len(names) {
			services = nil
		}
		r.countLocked(r.recordLocked(next, mesh.old, mesh.now, services))
	}
	for _, t := range pairs {
		if !sameTable(t.old, t.now) {
			r.recordLocked(next, t.old, t.now, of[t])
		}
	}
}

// countLocked counts a change of the table of the mesh itself.
func (r *Router) countLocked(c admin.TableChange) {
	r.stats.Add(stats.TableChanges)
	r.stats.AddN(stats.MovedPartitions, uint64(c.Moved))
	r.stats.AddN(stats.GainedPartitions, uint64(c.Gained))
	r.stats.AddN(stats.LostPartitions, uint64(c.Lost))
}

// recordLocked logs and remembers a change of a table, and returns it. Nil stands for an empty one.
func (r *Router) recordLocked(next *View, old, table *router.Table, services []string) (c admin.TableChange) {
	if !r.cfg.Hooks.Accounts() {
		return c
	}
	none, _ := next.Table.With(nil) // a table without members can always be made
	old, table = cmp.Or(old, none), cmp.Or(table, none)
	c = admin.TableChange{
		At: time.Now(), Old: old.Fingerprint().String(), New: table.Fingerprint().String(), Owners: table.Len(), Services: services,
	}
	var gone []string
	c.Joined, gone, c.Changed = compare(old, table)
	c.Left, c.Crashed = r.departed.sort(next, gone)
	moves, err := r.cfg.Hooks.Diff(old, table)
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
		r.journal.add(admin.Event{Kind: admin.EventMoved, Change: &c})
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
func (r *Router) History() []admin.TableChange {
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	return append([]admin.TableChange(nil), r.history...)
}

// HistoryOf returns the changes of one service's table that the node has noted. It notes none of
// services that it does not serve.
func (r *Router) HistoryOf(service uint64) (changes []admin.TableChange) {
	names := append(r.Services(), MeshName)
	at := slices.IndexFunc(names, func(name string) bool { return rpcspec.ServiceID(name) == service })
	if at < 0 {
		return []admin.TableChange{}
	}
	return slices.DeleteFunc(r.History(), func(c admin.TableChange) bool {
		return c.Services != nil && !slices.Contains(c.Services, names[at])
	})
}

// maxDepartures is how many departed members a node remembers.
const maxDepartures = 64

// departure records that a member's process is gone.
type departure struct {
	name    string
	crashed bool // it had not announced that it leaves
}

// departures remembers why members are gone, the latest last.
type departures struct {
	mu   sync.Mutex
	list []departure
}

// note remembers the members of old that are gone, or that another process has replaced.
func (d *departures) note(old, next *membership.Snapshot) {
	d.mu.Lock()
	defer d.mu.Unlock()
	DiffMembers(old.Members, next.Members, func(was, now *membership.Member) {
		if was != nil && (now == nil || now.Boot != was.Boot) {
			d.list = append(d.list[max(len(d.list)-maxDepartures+1, 0):], departure{was.Name, was.State != membership.StateDraining})
		}
	})
}

// sort divides the names that a table has lost into crashed members and others. The others are
// leaving, have left, or are alive and own nothing for now. A joining member is a new process, so
// its previous process counts.
func (d *departures) sort(v *View, gone []string) (left, crashed []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, name := range gone {
		m, live := v.Members.Find(name)
		crash := !live
		for _, past := range d.list {
			if past.name == name && (!live || m.State == membership.StateJoining) {
				crash = past.crashed
			}
		}
		if crash {
			crashed = append(crashed, name)
		} else {
			left = append(left, name)
		}
	}
	return left, crashed
}

// sameTable reports whether two tables are equal. Nil equals only nil.
func sameTable(a, b *router.Table) bool {
	return a == b || a != nil && b != nil && a.Fingerprint() == b.Fingerprint()
}

// Compare returns the names of the members that differ between two tables. Of those that only old
// has, crashed are the ones that exited without announcing it.
func (r *Router) Compare(old, table *router.Table) (joined, left, crashed, changed []string) {
	joined, gone, changed := compare(old, table)
	left, crashed = r.departed.sort(r.View(), gone)
	return joined, left, crashed, changed
}
