package handoff

import (
	"fmt"
	"hash/maphash"
	"slices"
)

// fault is what may happen to the victim, at any time.
type fault uint8

const (
	noFault fault = iota
	crash
	falseDeath
	lateJoin // the others do not know it at first
)

// path is how the nodes a and b reach each other, throughout a run.
type path uint8

const (
	direct  path = iota
	relayed      // through relayNode
	noPath
)

const relayNode = 2

// scenario is a start of the model. Node a owns the partition.
type scenario struct {
	held   bool // a holds it; otherwise nobody does
	fault  fault
	victim uint8
	path   path
}

func (s scenario) String() string {
	name := map[bool]string{true: "held", false: "new"}[s.held]
	if s.path == relayed {
		name += ",relayed"
	}
	if s.fault == noFault {
		return name
	}
	return fmt.Sprintf("%s,%s=%s", name, [...]string{"", "crash", "false-death", "join"}[s.fault], modelProcesses[s.victim].Name)
}

// checker searches all runs of a scenario.
type checker struct {
	scenario
	bug     bug
	changes int // limit of the view changes at all nodes together
	problem string

	steps    map[stepKey]*stepResult
	replayed map[frozen]bool // states that checkReplays has seen
	seed     maphash.Seed
	visited  map[uint64]uint32 // hash of a world → the budgets that it was reached with
	stopped  map[uint64]bool   // hashes of the worlds in which the faults have stopped
	settles  map[uint64]bool   // hash of a world without faults → false while it is being searched
}

// check returns a run that leads to the checker's problem, if it has found one.
func check(s scenario, changes int, b bug) (c *checker, trace []string) {
	c = &checker{
		scenario: s, bug: b, changes: changes, steps: map[stepKey]*stepResult{}, replayed: map[frozen]bool{},
		seed: maphash.MakeSeed(), visited: map[uint64]uint32{}, stopped: map[uint64]bool{}, settles: map[uint64]bool{},
	}
	return c, c.search()
}

// maxChanges is the limit of the view changes at each node.
const maxChanges = 2

// budget counts the view changes that each node has had, as digits to the base maxChanges+1.
type budget uint8

const budgets = (maxChanges + 1) * (maxChanges + 1) * (maxChanges + 1)

var digits = [modelNodes]budget{1, maxChanges + 1, (maxChanges + 1) * (maxChanges + 1)}

func (b budget) used(node uint8) int { return int(b / digits[node] % (maxChanges + 1)) }

// coveredBy returns the set of budgets that allow every run that b allows.
func (b budget) coveredBy() (set uint32) {
	for other := range budget(budgets) {
		if other.used(0) <= b.used(0) && other.used(1) <= b.used(1) && other.used(2) <= b.used(2) {
			set |= 1 << other
		}
	}
	return set
}

// inputs appends what can happen next. A delivered message stays in the network, so it can be
// duplicated and reordered, and one that is never delivered is lost.
func (c *checker) inputs(all []input, w *world, b budget) []input {
	all = slices.DeleteFunc(w.messages(all), func(m input) bool { return m.kind == kindOutcome && w.nodes[m.to].busy != kindOutcome })
	for i := range uint8(modelNodes) {
		n := &w.nodes[i]
		if n.busy != 0 {
			all = append(all, input{kind: n.busy, to: i}) // for an import or a transfer, this is the failure
		}
		if n.busy == kindImported {
			all = append(all, input{kind: n.busy, to: i, flag: true})
		}
		// An attempt whose copy has not arrived may never have sent it.
		if t, receiver := n.outgoing, &w.nodes[n.outgoing.peer]; n.busy == kindOutcome &&
			(n.inDoubt || receiver.decided[i] < t.id && receiver.incoming != peerID{i, t.id}) {
			all = append(all, input{kind: kindOutcome, to: i, outcome: unsent})
		}
		if n.timerSet {
			all = append(all, input{kind: kindTimer, to: i})
		}
		if !n.down && b.used(i) < maxChanges && b.used(0)+b.used(1)+b.used(2) < c.changes {
			all = c.views(all, w, i)
		}
	}
	if c.fault == crash && !w.declared {
		all = append(all, input{kind: kindCrash, to: c.victim})
	}
	if c.fault == falseDeath {
		all = append(all, input{kind: kindResumed, to: c.victim})
	}
	return all
}

// views appends the views that a node may get next: any member may own the partition.
func (c *checker) views(all []input, w *world, node uint8) []input {
	now, without := w.nodes[node].view, uint8(everybody&^(1<<c.victim))
	for _, members := range [...]uint8{everybody, without} {
		possible := members == now.members ||
			members == everybody && c.fault != crash ||
			members == without && node != c.victim && (c.fault == falseDeath || c.fault == crash && w.declared)
		for owner := range uint8(modelNodes) {
			if v := (modelView{members, owner}); possible && members&(1<<owner) != 0 && v != now {
				all = append(all, input{kind: kindView, to: node, view: v})
			}
		}
	}
	return all
}

// happen changes a world by one of its inputs.
func (c *checker) happen(w *world, in input) {
	switch n := &w.nodes[in.to]; {
	case in.kind == kindCrash:
		c.declare(w)
		return
	case in.kind == kindView && c.fault == falseDeath && in.view.members != everybody:
		c.declare(w)
	case in.outcome == unsent && !n.inDoubt:
		w.links[in.to][n.outgoing.peer].copies[0] = copyMessage{}
	}
	c.apply(w, in)
}

func (c *checker) start() (w world) {
	w.lost = !c.held
	for i := range uint8(modelNodes) {
		v := modelView{members: everybody}
		if c.fault == lateJoin && i != c.victim {
			v.members &^= 1 << c.victim
		}
		w.nodes[i].frozen = frozen{self: i, view: v}
		if c.held && i == 0 {
			w.nodes[i].phase, w.nodes[i].verified, w.nodes[i].copy = open, true, exists|original|findable
		}
		c.apply(&w, input{kind: kindView, to: i, view: v})
	}
	return w
}

// run is a sequence of inputs.
type run struct {
	before *run
	last   input
}

func (r *run) trace() []string {
	if r == nil {
		return nil
	}
	return append(r.before.trace(), r.last.String())
}

// search explores all runs, those with fewer view changes first. It skips a world that it has
// reached with no more changes at any node, because that visit has all its continuations.
func (c *checker) search() (trace []string) {
	type entry struct {
		world
		run *run
	}
	var queues [budgets][]entry
	var coveredBy [budgets]uint32
	for b := range budget(budgets) {
		coveredBy[b] = b.coveredBy()
	}
	queues[0] = []entry{{world: c.start()}}
	var inputs []input
	var e entry
	var next world
	for b := range budget(budgets) {
		for len(queues[b]) > 0 {
			e, queues[b] = queues[b][0], queues[b][1:]
			if c.visited[e.hash(c.seed)]&coveredBy[b]&^(1<<b) != 0 {
				continue
			}
			inputs = c.inputs(inputs[:0], &e.world, b)
			for _, in := range inputs {
				next = e.world
				if c.happen(&next, in); next == e.world && c.problem == "" {
					continue
				}
				next.normalize()
				after, hash := b, next.hash(c.seed)
				if in.kind == kindView {
					after += digits[in.to]
				}
				if seen := c.visited[hash]; seen&coveredBy[after] == 0 {
					c.visited[hash], queues[after] = seen|1<<after, append(queues[after], entry{next, &run{e.run, in}})
					if seen == 0 && c.problem == "" {
						if c.stopFaults(&next); c.problem != "" {
							return append((&run{e.run, in}).trace(), "all nodes get the same view, and the faults stop")
						}
					}
				}
				if c.problem != "" {
					return (&run{e.run, in}).trace()
				}
			}
		}
		queues[b] = nil
	}
	return nil
}

// stopFaults checks that a world settles once all nodes have the same view, whoever is the owner.
func (c *checker) stopFaults(w *world) {
	if c.path == relayed && w.nodes[relayNode].down {
		return // a network partition, which membership resolves
	}
	members := uint8(everybody)
	if w.nodes[c.victim].down {
		members &^= 1 << c.victim
	}
	for owner := range uint8(modelNodes) {
		if w.nodes[owner].down {
			continue
		}
		next := *w
		for i := range uint8(modelNodes) {
			if v := (modelView{members, owner}); !w.nodes[i].down && w.nodes[i].view != v {
				c.apply(&next, input{kind: kindView, to: i, view: v})
			}
		}
		c.loseAny(next)
	}
}

// loseAny settles a world with each subset of its messages, because the others may have been lost.
func (c *checker) loseAny(w world) {
	w.normalize()
	hash := w.hash(c.seed)
	if c.stopped[hash] {
		return
	}
	c.stopped[hash] = true
	c.settle(w)
	for _, m := range w.messages(nil) {
		next := w
		next.remove(m)
		c.loseAny(next)
	}
}

// settle searches all runs without faults: every message is delivered once, in any order, and
// every import succeeds. Each run must end with one copy, open at the owner.
func (c *checker) settle(w world) {
	w.normalize()
	hash := w.hash(c.seed)
	if done, seen := c.settles[hash]; seen || c.problem != "" {
		if !done {
			c.report(neverSettles)
		}
		return
	}
	c.settles[hash] = false
	idle := true
	for _, m := range w.messages(nil) {
		next := w
		if next.remove(m); m.kind != kindOutcome || w.nodes[m.to].busy == kindOutcome {
			c.apply(&next, m)
		}
		idle = false
		c.settle(next)
	}
	for i, n := range w.nodes {
		if next := w; n.busy != 0 && n.busy != kindOutcome {
			c.apply(&next, input{kind: n.busy, to: uint8(i), flag: true})
			idle = false
			c.settle(next)
		}
	}
	if idle {
		c.timeOut(w)
	}
	c.settles[hash] = true
}

// timeOut fails the attempts whose messages were lost, and fires the timers.
func (c *checker) timeOut(w world) {
	waiting := false
	for i, n := range w.nodes {
		if n.busy == kindOutcome {
			c.apply(&w, input{kind: kindOutcome, to: uint8(i), outcome: unknown})
			waiting = true
		} else if n.timerSet {
			c.apply(&w, input{kind: kindTimer, to: uint8(i)})
			waiting = true
		}
	}
	if waiting {
		c.settle(w)
		return
	}
	for _, n := range w.nodes {
		if owner := n.view.owner == n.self; !n.down && (owner != (n.copy != 0) || owner != (n.phase == open)) {
			c.report(settlesWrong)
		}
	}
}
