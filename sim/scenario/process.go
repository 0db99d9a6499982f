package scenario

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/membership"
)

// processes orders what faults do to the nodes' processes.
//
// Invariant: mu is held while a process starts or ends, so that the truth and the cluster agree.
// lasting holds, for each node, the faults that keep it down, frozen or slow, in the order in which
// they began. A fault whose process was replaced is not in it.
type processes struct {
	mu      sync.Mutex
	lasting map[int][]*act
}

// impose applies a fault to a node's process, except that it does not make the process leave.
func (r *run) impose(i int, a *act) {
	r.processes.mu.Lock()
	defer r.processes.mu.Unlock()
	r.processes.lasting[i] = append(r.processes.lasting[i], a)
	switch a.do {
	case "pause":
		r.cluster.Pause(i)
	case "slow":
		r.cluster.Slow(i, a.fault.Work.D())
	case "crash", "power-off":
		r.killLocked(i, a.do)
	}
}

// lift ends what a fault does to a node, unless another fault still does the same to it.
func (r *run) lift(i int, a *act) {
	r.processes.mu.Lock()
	defer r.processes.mu.Unlock()
	faults := r.processes.lasting[i]
	at := slices.Index(faults, a)
	if at < 0 {
		return // the process that it hit is gone
	}
	faults = slices.Delete(faults, at, at+1)
	r.processes.lasting[i] = faults
	var same *act // the latest fault that still does the same
	for _, other := range faults {
		if other.effect() == a.effect() {
			same = other
		}
	}
	switch {
	case same != nil && a.do == "slow":
		r.cluster.Slow(i, same.fault.Work.D())
	case same != nil:
	case a.do == "slow":
		r.cluster.Slow(i, 0)
	case a.do == "pause":
		r.cluster.Resume(i)
	default:
		r.startLocked(i, r.cluster.Boot)
	}
}

// effect returns what a lasting fault does to a node. All faults that end its process do the same.
func (a *act) effect() string {
	if a.do == "pause" || a.do == "slow" {
		return a.do
	}
	return "down"
}

// restart kills a node's process, if it has one, and starts another.
func (r *run) restart(i int, start func(int) error) {
	r.processes.mu.Lock()
	defer r.processes.mu.Unlock()
	r.killLocked(i, "crash")
	r.startLocked(i, start)
}

// killLocked ends a node's process, if it has one. how is "power-off" or "crash".
func (r *run) killLocked(i int, how string) {
	if !r.cluster.Member(i).Alive() {
		return
	}
	r.truth.killed(i, time.Now())
	r.work.entities.crashed()
	if how == "power-off" {
		r.cluster.PowerOff(i)
	} else {
		r.cluster.Crash(i)
	}
}

// startLocked starts a process for a node that is down. It does not wait for the node to join. A
// slow machine stays slow.
func (r *run) startLocked(i int, start func(int) error) {
	r.processes.lasting[i] = slices.DeleteFunc(r.processes.lasting[i], func(a *act) bool { return a.do != "slow" })
	r.truth.started(i, time.Now())
	if err := start(i); err != nil {
		r.check.broke(InvAlive, "%s cannot start: %v", r.cluster.Member(i).Name, err)
	}
}

// stopNodes makes nodes leave, all at the same time. The function that it returns waits until they
// have left, and starts them again if the fault has an end.
func (r *run) stopNodes(a *act) (undo func()) {
	var leaving sync.WaitGroup
	for _, i := range a.nodes {
		r.impose(i, a)
		n, began := r.cluster.Node(i), r.now()
		if n == nil {
			continue
		}
		life := r.truth.leaves(i, r.bootOf(i), r.heardByMost(i), time.Now())
		leaving.Go(func() {
			r.work.entities.stopped(n, began, r.cluster.Stop(i))
			if r.truth.left(i, life, time.Now()) {
				r.trace.note("left", r.cluster.Member(i).Name, "")
			}
		})
	}
	return func() {
		leaving.Wait()
		if a.until == 0 {
			return
		}
		for _, i := range a.nodes {
			r.lift(i, a)
		}
	}
}

// bootOf returns the boot id of a node's process, or 0 if it has none or has not begun to gossip.
func (r *run) bootOf(i int) uint64 {
	n := r.cluster.Node(i)
	if n == nil {
		return 0
	}
	self, _ := n.Members().Find(n.Name())
	return self.Boot
}

// heardByMost reports whether a message from a node now reaches most of the other running nodes.
func (r *run) heardByMost(i int) bool {
	all, hear := 0, 0
	for j := range r.cluster.Len() {
		if b := r.cluster.Member(j); j != i && b.Alive() && !b.Paused() {
			all++
			if r.reachable(i, j) {
				hear++
			}
		}
	}
	return 2*hear > all
}

// add starts a new node.
func (r *run) add() {
	if _, err := r.cluster.Add(); err != nil {
		r.check.broke(InvAlive, "a new node cannot start: %v", err)
	}
}

// impostorTimeout is how long the second process may try to join before it must have been refused.
const impostorTimeout = time.Minute

// impostor starts a second process under a node's name and checks that it is refused.
func (r *run) impostor(i int) {
	r.acts.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), impostorTimeout)
		defer cancel()
		within := r.scenario.Profile.DetectionTime(r.cluster.Len())
		well := !r.truth.hit(i, within, time.Now())
		err := r.cluster.Impostor(ctx, i)
		r.trace.note("impostor", r.cluster.Member(i).Name, "")
		if err == nil {
			r.truth.replace(i)
		}
		if !well || r.truth.hit(i, within, time.Now()) {
			return // a node that is down may be replaced
		}
		r.check.check(InvName, errors.Is(err, membership.ErrNameTaken), "a second %s got %v; want %v",
			r.cluster.Member(i).Name, err, membership.ErrNameTaken)
	})
}

// endReplaced ends the processes whose nodes have stopped after another process had their name. Any
// other node that stops by itself still counts as alive, and so breaks an invariant.
func (r *run) endReplaced() {
	for i := range r.cluster.Len() {
		if !r.truth.wasReplaced(i) {
			continue
		}
		r.processes.mu.Lock()
		if n := r.cluster.Node(i); n != nil {
			select {
			case <-n.Done():
				r.killLocked(i, "crash")
			default:
			}
		}
		r.processes.mu.Unlock()
	}
}
