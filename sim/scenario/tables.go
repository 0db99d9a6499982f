package scenario

import (
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// tables follows the router tables of all nodes.
//
// Invariant: for each node it holds the table that the node routes by, the table before that, and
// the time of the change.
type tables struct {
	run *run

	mu     sync.Mutex
	nodes  map[int]*nodeTables
	agreed *router.Table // the latest table that all live nodes had

	falsePositives int
	changes        int
	moved          uint64
	required       uint64
	seen           int // partitions moved in the tables of all nodes since the last sample, summed
	interval       int // partitions moved between agreed tables since the last sample
}

type nodeTables struct {
	now, before *router.Table
	services    map[string]*router.Table // those of services before; nil: there is one service
	at          time.Time
}

func newTables(r *run) *tables { return &tables{run: r, nodes: map[int]*nodeTables{}} }

// published is called for each change of a node's table, before the node uses the new one.
func (t *tables) published(i int, old, next *router.Table) {
	former := t.run.formerTables(t.run.cluster.Node(i))
	t.mu.Lock()
	t.nodes[i] = &nodeTables{now: next, before: old, services: former, at: time.Now()}
	t.mu.Unlock()
	t.run.unmoved(i, time.Now())
	t.run.trace.note("table", t.run.cluster.Member(i).Name, next.Fingerprint().String())
	t.run.alone(i, old, next)
	if next.Len() <= old.Len() {
		t.dropped(i, old, next)
	}
	if t.run.cluster.Len() > mostAccounts || old.Len() == 0 {
		return
	}
	if moves, err := next.Diff(old); err == nil {
		t.mu.Lock()
		t.seen += len(moves)
		t.mu.Unlock()
	}
}

// mostAccounts is the largest number of nodes for which moves are counted in each node's table.
// With more nodes, only moves between agreed tables are counted.
const mostAccounts = 24

// takeMoved returns how many partitions have moved since its last call. This is the average over
// the nodes' tables or, with more than mostAccounts nodes, the number between agreed tables.
func (t *tables) takeMoved(live int) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	seen, agreed := t.seen, t.interval
	t.seen, t.interval = 0, 0
	if t.run.cluster.Len() > mostAccounts {
		return agreed
	}
	return seen / max(live, 1)
}

// dropped checks members that a node no longer counts among the owners, and counts those dropped
// without a reason.
func (t *tables) dropped(i int, old, next *router.Table) {
	now := time.Now()
	for _, m := range old.Members() {
		if next.Has(m.Name) {
			continue
		}
		j, ok := t.run.index(m.Name)
		if !ok || t.run.justified(i, j, now) {
			continue
		}
		t.mu.Lock()
		t.falsePositives++
		t.mu.Unlock()
		t.run.trace.note("false-positive", t.run.cluster.Member(i).Name, m.Name)
	}
}

// owned reports whether a node's table assigns it a partition, or did until a moment ago. A handler
// may run just after the table has changed.
func (t *tables) owned(i int, service string, partition uint32, now *router.Table, name string) bool {
	if now.Owner(partition) == name {
		return true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	nt := t.nodes[i]
	slack := tableSlack
	if t.run.truth.halted(i, tableSlack, time.Now()) {
		slack = failoverSlack // a process that is slow or frozen begins with the call later than it admits it
	}
	if nt == nil || nt.before == nil || time.Since(nt.at) > slack {
		return false
	}
	return nt.formerly(service).Owner(partition) == name
}

// formerly returns the table of a service before the last change.
func (nt *nodeTables) formerly(service string) *router.Table {
	if before := nt.services[service]; before != nil {
		return before
	}
	return nt.before
}

// tableSlack is how long a node may still execute a call after its table has moved the partition
// away.
const tableSlack = 10 * time.Millisecond

// checkOwner checks that a node may execute a call.
func (r *run) checkOwner(i int, n *node.Node, info *rpc.Info, key string) {
	if !info.Keyed {
		r.check.broke(InvOwnership, "%s got a call for key %q that says nothing of a key", n.Name(), key)
		return
	}
	service := rpcspec.ServiceOf(info.Method)
	table := n.TableOf(service)
	if !info.Failover {
		owned := r.tables.owned(i, service, info.Partition, table, n.Name())
		if owned {
			r.check.looked(InvOwnership)
		} else {
			r.check.broke(InvOwnership, "%s executed a call for key %q of partition %d, which its table gives to %s (called by %s)",
				n.Name(), key, info.Partition, table.Owner(info.Partition), info.Peer)
		}
		return
	}
	r.check.looked(InvOwnership)
	r.checkFailover(i, n, table, info, key)
}

// failoverSlack is how long after its trouble a node may still be bypassed. A caller that found it
// silent does not try it again at once.
const failoverSlack = 3 * time.Second

// checkFailover checks a call that the node served as a takeover. The owners before it must be in
// trouble, or have been a moment ago, or the node or its caller must have been.
func (r *run) checkFailover(i int, n *node.Node, table *router.Table, info *rpc.Info, key string) {
	now := time.Now()
	if r.truth.troubled(i, failoverSlack, now) {
		r.check.looked(InvFailover)
		return
	}
	caller, _ := r.index(info.Peer)
	healthy := r.wellBefore(i, caller, n.Name(), table, info.Partition, now)
	if before := r.tables.before(i, rpcspec.ServiceOf(info.Method), now); healthy != "" && before != nil {
		healthy = r.wellBefore(i, caller, n.Name(), before, info.Partition, now)
	}
	r.check.check(InvFailover, healthy == "", "%s served key %q in the place of %s, which is well (called by %s)",
		n.Name(), key, healthy, info.Peer)
}

// wellBefore returns the name of a healthy owner that comes before the node in the order of
// takeover and should not have been bypassed. It returns "" if there is none.
func (r *run) wellBefore(i, caller int, name string, table *router.Table, partition uint32, now time.Time) string {
	for _, owner := range table.Owners(partition, standIns, nil) {
		if owner == name {
			return ""
		}
		if j, ok := r.index(owner); ok && r.well(i, j, now) && r.knows(i, j) && r.knows(caller, j) {
			return owner
		}
	}
	return ""
}

// knows reports whether node i knows the current process and address of node j. Nodes that have not
// yet heard of a restart or a move still know the former process.
func (r *run) knows(i, j int) bool {
	n, other := r.cluster.Node(i), r.cluster.Node(j)
	if n == nil || other == nil {
		return false
	}
	seen, ok := n.Members().Find(other.Name())
	own, joined := other.Members().Find(other.Name())
	return ok && joined && seen.Addr == own.Addr && seen.Boot == own.Boot
}

// before returns the table that a node had until a moment ago, or nil. A call may have been
// admitted by that table and then have waited for a probe.
func (t *tables) before(i int, service string, now time.Time) *router.Table {
	t.mu.Lock()
	defer t.mu.Unlock()
	nt := t.nodes[i]
	if nt == nil || now.Sub(nt.at) > failoverSlack {
		return nil
	}
	return nt.formerly(service)
}

// well reports whether node i has no reason to bypass node j. That is so if j joined a while ago
// and has not been in trouble since, and the two reach each other.
func (r *run) well(i, j int, now time.Time) bool {
	ready, since := r.cluster.Member(j).Ready()
	return ready && now.Sub(since) > failoverSlack && !r.truth.troubled(j, failoverSlack, now) && r.reachable(i, j)
}

// standIns is how many owners of a partition may serve it, including the primary owner.
const standIns = 3

// index returns the index of a node by its name, and whether it exists.
func (r *run) index(name string) (int, bool) {
	for i := range r.cluster.Len() {
		if r.cluster.Member(i).Name == name {
			return i, true
		}
	}
	return 0, false
}

// reachable reports whether two nodes are running and reach each other.
func (r *run) reachable(i, j int) bool {
	a, b := r.cluster.Member(i), r.cluster.Member(j)
	return a.Alive() && b.Alive() && !a.Paused() && !b.Paused() && a.Reaches(b) && b.Reaches(a)
}

// justified reports whether node i has a reason not to count j among the owners: i or j is or was
// in trouble, or j has not joined yet.
func (r *run) justified(i, j int, now time.Time) bool {
	within := r.scenario.Profile.DetectionTime(r.cluster.Len())
	ready, since := r.cluster.Member(j).Ready()
	return !ready || now.Sub(since) < within || r.truth.hit(i, within, now) || r.truth.hit(j, within, now) || !r.reachable(i, j)
}

// agree records the table that all live nodes have at a sample, and checks what has moved since the
// last such table.
func (t *tables) agree(now *router.Table) {
	t.mu.Lock()
	old := t.agreed
	t.agreed = now
	t.mu.Unlock()
	if old == nil || old.Fingerprint() == now.Fingerprint() {
		return
	}
	moves, err := now.Diff(old)
	if err != nil {
		t.run.check.broke(InvMoves, "tables cannot be compared: %v", err)
		return
	}
	required := 0
	for _, m := range moves {
		if !now.Has(m.From) || !old.Has(m.To) {
			required++
		}
	}
	t.mu.Lock()
	t.changes++
	t.moved += uint64(len(moves))
	t.required += uint64(required)
	t.interval += len(moves)
	t.mu.Unlock()
	partitions := int(now.Params().Partitions)
	most := required + required*6/10 + partitions*3/100
	t.run.check.check(InvMoves, len(moves) <= most, "%d partitions moved where %d had to (%d owners before, %d after)",
		len(moves), required, old.Len(), now.Len())
}

// rebuild checks that the agreed table is the one that its members produce.
func (t *tables) rebuild() {
	t.mu.Lock()
	table := t.agreed
	t.mu.Unlock()
	if table == nil {
		return
	}
	fresh, err := router.New(table.Members(), table.Params())
	if err != nil {
		t.run.check.broke(InvMoves, "the members give no table: %v", err)
		return
	}
	moves, err := table.Diff(fresh)
	t.run.check.check(InvMoves, err == nil && len(moves) == 0 && fresh.Fingerprint() == table.Fingerprint(),
		"the table differs from one made of its members in %d partitions (%v)", len(moves), err)
}
