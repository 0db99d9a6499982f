package routing

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/membership/member"
	"github.com/meshnode/meshnode/internal/node/adminrpc"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/router"
)

// maxHistory is the number of table changes that a node keeps.
const maxHistory = 16

// recordChangesLocked records how the tables of next differ from those of old. The caller holds
// viewMu.
func (r *Router) recordChangesLocked(next, old *View) {
	type tables struct{ old, now *router.Table }
	mesh, of := tables{old.Table, next.Table}, make(map[tables][]string)
	var pairs []tables // ordered by service name, to keep simulations deterministic
	names := r.Services()
	for _, name := range names {
		id := wire.ServiceID(name)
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

func (r *Router) countLocked(c adminrpc.TableChange) {
	r.stats.Add(stats.TableChanges)
	r.stats.AddN(stats.MovedPartitions, uint64(c.Moved))
	r.stats.AddN(stats.GainedPartitions, uint64(c.Gained))
	r.stats.AddN(stats.LostPartitions, uint64(c.Lost))
}

// recordLocked logs a change from old to table, adds it to the history and returns it. A nil table
// counts as empty. services are those that use the table; nil means all.
func (r *Router) recordLocked(next *View, old, table *router.Table, services []string) (c adminrpc.TableChange) {
	if !r.cfg.Hooks.Accounts() {
		return c
	}
	none, _ := next.Table.With(nil) // cannot fail for an empty table
	old, table = cmp.Or(old, none), cmp.Or(table, none)
	c = adminrpc.TableChange{
		At: time.Now(), Old: old.Fingerprint().String(), New: table.Fingerprint().String(), Owners: table.Len(), Services: services,
	}
	var gone []string
	c.Joined, gone, c.Changed = compare(old, table)
	c.Left, c.Crashed = r.departed.classify(next, gone)
	moves, err := r.cfg.Hooks.Diff(old, table)
	if err != nil {
		r.log.Error().Err(err).Msg("failed to compare ownership tables")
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
	if old.Len() > 0 { // the first table moves no partitions
		r.journal.add(adminrpc.Event{Kind: adminrpc.EventMoved, Change: &c})
	}
	return c
}

// compare returns the names of the members that were added to, removed from or changed in table.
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

// History returns a copy of the recent changes, oldest first, of the cluster-wide table and of the
// tables of the services that this node serves.
func (r *Router) History() []adminrpc.TableChange {
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	return append([]adminrpc.TableChange(nil), r.history...)
}

// HistoryOf returns the recent changes of one service's table. The result is empty for a service
// that this node does not serve.
func (r *Router) HistoryOf(service uint64) (changes []adminrpc.TableChange) {
	names := append(r.Services(), MeshName)
	at := slices.IndexFunc(names, func(name string) bool { return wire.ServiceID(name) == service })
	if at < 0 {
		return []adminrpc.TableChange{}
	}
	return slices.DeleteFunc(r.History(), func(c adminrpc.TableChange) bool {
		return c.Services != nil && !slices.Contains(c.Services, names[at])
	})
}

// maxDepartures is the number of departures that a node keeps.
const maxDepartures = 64

// departure records that a member's process has left the cluster.
type departure struct {
	name    string
	crashed bool // it did not announce that it was draining
}

// departures holds the most recent departures, oldest first.
type departures struct {
	mu   sync.Mutex
	list []departure
}

// record adds a departure for each member of old that is missing from next or has restarted.
func (d *departures) record(old, next *member.Snapshot) {
	d.mu.Lock()
	defer d.mu.Unlock()
	DiffMembers(old.Members, next.Members, func(was, now *member.Info) {
		if was != nil && (now == nil || now.Boot != was.Boot) {
			d.list = append(d.list[max(len(d.list)-maxDepartures+1, 0):], departure{was.Name, was.State != membership.StateDraining})
		}
	})
}

// classify splits the members that were removed from a table into those that crashed and the rest,
// which are draining, have left, or are alive but own no keys. A joining member has restarted, so
// it is classified by the departure of its previous process.
func (d *departures) classify(v *View, gone []string) (left, crashed []string) {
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

// Compare returns the names of the members that differ between two tables. A member that is only in
// old is in crashed if it exited without announcing it, and in left otherwise.
func (r *Router) Compare(old, table *router.Table) (joined, left, crashed, changed []string) {
	joined, gone, changed := compare(old, table)
	left, crashed = r.departed.classify(r.View(), gone)
	return joined, left, crashed, changed
}
