package runner

import (
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

// tables tracks the recent routing tables of each node, and counts partition moves.
type tables struct {
	run *run

	mu       sync.Mutex
	used     map[nodeService][]usedTable
	agreed   *router.Table            // the latest table that all live nodes had
	services map[string]*router.Table // the same for each service; used only by the sampler
	digest   uint64                   // of services and their records

	falsePositives int
	changes        int
	moved          uint64
	required       uint64
	// sampled has the table of each followed node at the last sample. It is nil until the nodes have joined.
	sampled map[int]*router.Table
	planned int // partitions that plans and rollouts have moved since the last sample
}

type nodeService struct {
	node    int
	service string
}

// usedTable is a table that a node routed by, at least until the given time.
type usedTable struct {
	*router.Table
	until time.Time
}

// remember records the current tables of node i, and forgets those replaced over failoverSlack ago.
func (t *tables) remember(i int, n *node.Node) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.run.work.services {
		at, table := nodeService{i, s.name}, n.TableOf(s.name)
		obsolete := func(u usedTable) bool { return u.Table == table || time.Since(u.until) > failoverSlack }
		t.used[at] = append(slices.DeleteFunc(t.used[at], obsolete), usedTable{table, time.Now()})
	}
}

// recently reports whether node i has had a matching table for a service within the given time.
func (t *tables) recently(i int, service string, within time.Duration, matches func(*router.Table) bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.ContainsFunc(t.used[nodeService{i, service}], func(u usedTable) bool { return time.Since(u.until) <= within && matches(u.Table) })
}

// onView runs before node i starts to route by a new view, and checks a change of the cluster-wide table.
func (t *tables) onView(i int, old, next *router.Table) {
	if n := t.run.cluster.Node(i); n != nil {
		t.remember(i, n)
	}
	if old == next {
		return
	}
	t.run.checkNoFlapping(i, time.Now())
	t.run.trace.note("table", t.run.cluster.Member(i).Name, next.Fingerprint().String())
	t.run.checkFirstTable(i, old, next)
	if next.Len() <= old.Len() {
		t.countFalsePositives(i, old, next)
	}
}

// maxFollowed is the largest cluster in which the moves in each node's table are counted. In a larger one, computing all
// those tables would take most of the run, so the first ready node stands for all.
const maxFollowed = 24

// beginCounting excludes the moves of the start.
func (t *tables) beginCounting() {
	t.mu.Lock()
	t.sampled = map[int]*router.Table{}
	t.mu.Unlock()
	t.takeMoved()
}

// takeMoved returns how many partitions have changed their owner since its last call, in the average node's table.
func (t *tables) takeMoved() int {
	c := t.run.cluster
	current := map[int]*router.Table{}
	for i := range c.Len() {
		if ready, _ := t.run.control.Ready(i); ready {
			if n := c.Node(i); n != nil && !c.Member(i).Paused() {
				current[i] = n.ClusterTable()
			}
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.sampled == nil {
		return 0
	}
	var moved, followed int
	for i := 0; i < c.Len() && (followed == 0 || c.Len() <= maxFollowed); i++ {
		old, now := t.sampled[i], current[i]
		if old == nil || now == nil {
			continue
		}
		followed++
		if old != now {
			moves, _ := now.Diff(old) // All tables have the same partitions.
			moved += len(moves)
		}
	}
	moved = moved/max(followed, 1) + t.planned
	t.sampled = current
	t.planned = 0
	return moved
}

// countFalsePositives counts the members that node i has removed from its table without cause.
func (t *tables) countFalsePositives(i int, old, next *router.Table) {
	now := time.Now()
	for _, m := range old.Members() {
		if next.Has(m.Name) {
			continue
		}
		j, ok := t.run.index(m.Name)
		if !ok || t.run.removalJustified(i, j, now) {
			continue
		}
		t.mu.Lock()
		t.falsePositives++
		t.mu.Unlock()
		t.run.trace.note("false-positive", t.run.cluster.Member(i).Name, m.Name)
	}
}

// owned reports whether node i, called name, owns a partition in the table now, or did within
// tableSlack (failoverSlack after a process fault). A handler may start just after a change.
func (t *tables) owned(i int, service string, partition uint32, now *router.Table, name string) bool {
	if now.Owner(partition) == name {
		return true
	}
	slack := tableSlack
	if t.run.truth.halted(i, tableSlack, time.Now()) {
		slack = failoverSlack // a slow or paused process starts the handler long after admitting the call
	}
	return t.recently(i, service, slack, func(before *router.Table) bool { return before.Owner(partition) == name })
}

// tableSlack is how long a node may still execute a call after its table has moved the partition
// away.
const tableSlack = 10 * time.Millisecond

// checkOwner checks that node i is allowed to execute a keyed call: as the owner, or in a justified
// failover.
func (r *run) checkOwner(i int, n *node.Node, info *rpc.Info, key string) {
	if !info.Keyed {
		r.check.fail(invOwnership, "%s got a call for key %q that is not marked as keyed", n.Name(), key)
		return
	}
	service := wire.ServiceOf(info.Method)
	table := n.TableOf(service)
	switch {
	case info.Failover:
		r.check.pass(invOwnership)
		r.checkFailover(i, n, table, info, key)
	case r.tables.owned(i, service, info.Partition, table, n.Name()):
		r.check.pass(invOwnership)
	default:
		r.check.fail(invOwnership, "%s executed a call for key %q of partition %d, which its table gives to %s (called by %s)",
			n.Name(), key, info.Partition, table.Owner(info.Partition), info.Peer)
	}
}

// failoverSlack is how long after a fault or a join a node may be bypassed, since callers do not
// retry it at once, and how long a replaced table may justify a failover or a delayed handler.
const failoverSlack = 3 * time.Second

// checkFailover checks a call that node i served as a fallback owner. Unless node i may look faulty
// itself, it must not have bypassed a healthy owner in both its current and its recent tables.
func (r *run) checkFailover(i int, n *node.Node, table *router.Table, info *rpc.Info, key string) {
	now := time.Now()
	if r.truth.mayLookFaulty(i, failoverSlack, now) {
		r.check.pass(invFailover)
		return
	}
	caller, _ := r.index(info.Peer)
	healthy := r.bypassedOwner(i, caller, n.Name(), table, info.Partition, now)
	// The call may have been admitted under an earlier table, and then waited for a probe.
	justified := healthy == "" || r.tables.recently(i, wire.ServiceOf(info.Method), failoverSlack, func(before *router.Table) bool {
		return r.bypassedOwner(i, caller, n.Name(), before, info.Partition, now) == ""
	})
	r.check.check(invFailover, justified, "%s served key %q instead of %s, which is healthy (called by %s)",
		n.Name(), key, healthy, info.Peer)
}

// bypassedOwner returns an owner that precedes node i, called name, in the failover order although
// it is healthy and both i and caller know its current process. It returns "" if there is none.
func (r *run) bypassedOwner(i, caller int, name string, table *router.Table, partition uint32, now time.Time) string {
	for _, owner := range table.Owners(partition, failoverOwners, nil) {
		if owner == name {
			return ""
		}
		if j, ok := r.index(owner); ok && r.healthy(i, j, now) && r.knows(i, j) && r.knows(caller, j) {
			return owner
		}
	}
	return ""
}

// knows reports whether node i has the current boot ID and address of node j. They are stale until
// it learns of a restart or an address change.
func (r *run) knows(i, j int) bool {
	n := r.cluster.Node(i)
	other := r.cluster.Node(j)
	if n == nil || other == nil {
		return false
	}
	seen, ok := n.Members().Find(other.Name())
	own, joined := other.Members().Find(other.Name())
	return ok && joined && seen.Addr == own.Addr && seen.Boot == own.Boot
}

// healthy reports whether node i has no reason to bypass node j: j has been ready and free of
// faults for failoverSlack, and the two can reach each other.
func (r *run) healthy(i, j int, now time.Time) bool {
	ready, since := r.control.Ready(j)
	return ready && now.Sub(since) > failoverSlack && !r.truth.mayLookFaulty(j, failoverSlack, now) && r.reachable(i, j)
}

// failoverOwners is how many owners of a partition may serve it, including the primary.
const failoverOwners = 3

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
	a := r.cluster.Member(i)
	b := r.cluster.Member(j)
	return r.alive(i) && r.alive(j) && !a.Paused() && !b.Paused() && r.control.Reaches(i, j) && r.control.Reaches(j, i)
}

// removalJustified reports whether node i has a reason to remove j from its table: a recent fault
// affected either node, they cannot reach each other, or j is not ready or has only just joined.
func (r *run) removalJustified(i, j int, now time.Time) bool {
	within := r.scenario.Profile.DetectionTime(r.cluster.Len())
	ready, since := r.control.Ready(j)
	return !ready || now.Sub(since) < within || r.truth.affected(i, within, now) || r.truth.affected(j, within, now) || !r.reachable(i, j)
}

// onConverged records the table that all live nodes share, and checks that not many more partitions
// moved than necessary since the previous such table.
func (t *tables) onConverged(now *router.Table) {
	t.mu.Lock()
	old := t.agreed
	t.agreed = now
	t.mu.Unlock()
	if old == nil || old.Fingerprint() == now.Fingerprint() {
		return
	}
	moves, err := now.Diff(old)
	if err != nil {
		t.run.check.fail(invMoves, "tables cannot be compared: %v", err)
		return
	}
	isReweighted := func(name string) bool {
		before, _ := old.Member(name)
		after, _ := now.Member(name)
		return before.Weight != after.Weight || before.Demotion != after.Demotion
	}
	required := 0
	for _, m := range moves {
		if !now.Has(m.From) || !old.Has(m.To) || isReweighted(m.From) || isReweighted(m.To) {
			required++
		}
	}
	t.count(len(moves), required, 0)
	partitions := int(now.Params().Partitions)
	limit := required + required*6/10 + partitions*3/100
	t.run.check.check(invMoves, len(moves) <= limit, "%d partitions moved where %d had to (%d owners before, %d after)",
		len(moves), required, old.Len(), now.Len())
}

// count records a change between two agreed tables. planned are its moves that the cluster's table does not show.
func (t *tables) count(moved, required, planned int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.changes++
	t.moved += uint64(moved)
	t.required += uint64(required)
	t.planned += planned
}

// checkDeterministic checks that the converged table equals one built from scratch from its
// members.
func (t *tables) checkDeterministic() {
	t.mu.Lock()
	table := t.agreed
	t.mu.Unlock()
	if table == nil {
		return
	}
	fresh, err := router.New(table.Members(), table.Params())
	if err != nil {
		t.run.check.fail(invMoves, "cannot build a table from the members: %v", err)
		return
	}
	moves, err := table.Diff(fresh)
	t.run.check.check(invMoves, err == nil && len(moves) == 0 && fresh.Fingerprint() == table.Fingerprint(),
		"the table differs from one made of its members in %d partitions (%v)", len(moves), err)
}
