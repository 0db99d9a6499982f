package runner

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/sim/scenario"
)

// processes serializes the faults that affect the nodes' processes.
//
// Invariants: mu is held while a process starts or exits, so that the ground truth matches the
// cluster. active lists, per node and in start order, the faults that keep it down, paused or slow.
// A restart removes all but the slow faults.
type processes struct {
	mu     sync.Mutex
	active map[int][]*scenario.Event
}

// applyProcessFault applies a fault to the process of node i. For "stop" it only registers the
// fault; stopNodes performs the shutdown.
func (r *run) applyProcessFault(i int, ev *scenario.Event) {
	r.processes.mu.Lock()
	defer r.processes.mu.Unlock()
	r.processes.active[i] = append(r.processes.active[i], ev)
	switch ev.Do {
	case "pause":
		r.cluster.Pause(i)
	case "slow":
		r.cluster.Slow(i, ev.Fault.Work.D())
	case "crash", "power-off":
		r.killLocked(i, ev.Do)
	}
}

// revertProcessFault reverts a fault on node i, unless another active fault has the same effect.
func (r *run) revertProcessFault(i int, ev *scenario.Event) {
	r.processes.mu.Lock()
	defer r.processes.mu.Unlock()
	faults := r.processes.active[i]
	at := slices.Index(faults, ev)
	if at < 0 {
		return // the node has been restarted since
	}
	faults = slices.Delete(faults, at, at+1)
	r.processes.active[i] = faults
	var same *scenario.Event // the latest active fault with the same effect
	for _, other := range faults {
		if effect(other) == effect(ev) {
			same = other
		}
	}
	switch {
	case same != nil && ev.Do == "slow":
		r.cluster.Slow(i, same.Fault.Work.D())
	case same != nil:
	case ev.Do == "slow":
		r.cluster.Slow(i, 0)
	case ev.Do == "pause":
		r.cluster.Resume(i)
	default:
		r.startLocked(i, r.cluster.Boot)
	}
}

// effect returns the state in which a fault keeps a node: "pause", "slow" or "down".
func effect(ev *scenario.Event) string {
	if ev.Do == "pause" || ev.Do == "slow" {
		return ev.Do
	}
	return "down"
}

// restart kills the process of node i, if it has one, and calls start to start another.
func (r *run) restart(i int, start func(int) error) {
	r.processes.mu.Lock()
	defer r.processes.mu.Unlock()
	r.killLocked(i, "crash")
	r.startLocked(i, start)
}

// killLocked kills a node's process, if it is running. how is "power-off" or "crash".
func (r *run) killLocked(i int, how string) {
	if !r.alive(i) {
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
	r.processes.active[i] = slices.DeleteFunc(r.processes.active[i], func(ev *scenario.Event) bool { return ev.Do != "slow" })
	r.truth.started(i, time.Now())
	if err := start(i); err != nil {
		r.check.fail(invAlive, "%s cannot start: %v", r.cluster.Member(i).Name, err)
	}
}

// stopNodes shuts nodes down gracefully and concurrently. The returned function waits for them to
// exit, and restarts them if the fault has a duration.
func (r *run) stopNodes(ev *scenario.Event) (undo func()) {
	var leaving sync.WaitGroup
	for _, i := range ev.Nodes {
		r.applyProcessFault(i, ev)
		n := r.cluster.Node(i)
		began := r.now()
		if n == nil {
			continue
		}
		self, _ := n.Members().Find(n.Name()) // zero until it has begun to gossip
		generation := r.truth.beginLeave(i, self.Boot, r.reachesMajority(i), time.Now())
		leaving.Go(func() {
			err := r.cluster.Stop(i)
			r.work.entities.stopped(n, began, err)
			if r.promises != nil {
				r.promises.Stopped(n.Name(), r.began.Add(began), err)
			}
			if r.truth.finishLeave(i, generation, time.Now()) {
				r.trace.note("left", r.cluster.Member(i).Name, "")
			}
		})
	}
	return func() {
		leaving.Wait()
		if ev.Until == 0 {
			return
		}
		for _, i := range ev.Nodes {
			r.revertProcessFault(i, ev)
		}
	}
}

// reachesMajority reports whether node i can reach most of the other running nodes.
func (r *run) reachesMajority(i int) bool {
	all, reached := 0, 0
	for j := range r.cluster.Len() {
		if b := r.cluster.Member(j); j != i && r.alive(j) && !b.Paused() {
			all++
			if r.reachable(i, j) {
				reached++
			}
		}
	}
	return 2*reached > all
}

// duplicateTimeout limits the join attempt of a process with a duplicate name.
const duplicateTimeout = time.Minute

// startDuplicate starts a second process with the name of node i, in the background. It checks that
// the process is rejected, unless a recent fault affected node i.
func (r *run) startDuplicate(i int) {
	r.faultTasks.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), duplicateTimeout)
		defer cancel()
		within := r.scenario.Profile.DetectionTime(r.cluster.Len())
		healthy := !r.truth.affected(i, within, time.Now())
		err := r.control.StartDuplicate(ctx, i)
		r.trace.note("impostor", r.cluster.Member(i).Name, "")
		if err == nil {
			r.truth.replace(i)
		}
		if !healthy || r.truth.affected(i, within, time.Now()) {
			return // a node that is down may be replaced
		}
		r.check.check(invName, errors.Is(err, membership.ErrNameTaken), "a second %s got %v; want %v",
			r.cluster.Member(i).Name, err, membership.ErrNameTaken)
	})
}

// reapReplaced kills the processes whose nodes shut down after a duplicate took their name. Any
// other node that shuts down on its own still counts as running, and so violates an invariant.
func (r *run) reapReplaced() {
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
