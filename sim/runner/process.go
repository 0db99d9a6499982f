package runner

import (
	"context"
	"errors"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
)

// The run is the inject.Observer of its faults, which keeps the ground truth in step with the cluster.

func (r *run) Killing(i int) {
	r.truth.killed(i, time.Now())
	r.entities.Crashed()
}

func (r *run) Starting(i int) { r.truth.started(i, time.Now()) }

func (r *run) StartFailed(i int, err error) {
	r.check.fail(invAlive, "%s cannot start: %v", r.cluster.Member(i).Name, err)
}

func (r *run) Stopping(i int, n *node.Node) (stopped func(error)) {
	began := r.now()
	self, _ := n.Members().Find(n.Name()) // zero until it has begun to gossip
	generation := r.truth.beginLeave(i, self.Boot, r.reachesMajority(i), time.Now())
	return func(err error) {
		r.entities.Stopped(n, began, err)
		if r.promises != nil {
			r.promises.Stopped(n.Name(), r.began.Add(began), err)
		}
		if r.truth.finishLeave(i, generation, time.Now()) {
			r.trace.note("left", r.cluster.Member(i).Name, "")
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
		if r.truth.wasReplaced(i) {
			r.injector.Reap(i)
		}
	}
}
