package runner

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/sim/scenario"
)

// dampingDeadline tracks flap damping. A flapping node is deliberately kept out of the tables for a
// while, so the cluster cannot be expected to converge before the damping expires.
type dampingDeadline struct {
	mu     sync.Mutex
	damped time.Time // when the last damping expires
}

// extend moves the deadline to until, if that is later.
func (c *dampingDeadline) extend(until time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if until.After(c.damped) {
		c.damped = until
	}
}

// quietSince returns the time since which no fault has been active and no node has been damped. ok
// is false while a fault is active.
func (r *run) quietSince() (since time.Time, ok bool) {
	since, ok = r.truth.quietSince()
	r.damping.mu.Lock()
	defer r.damping.mu.Unlock()
	if r.damping.damped.After(since) {
		since = r.damping.damped
	}
	return since, ok
}

// checkNoFlapping is called when the table of node i changes. The change is a violation unless the
// links are permanently degraded, or a fault or flap damping was active within the convergence
// timeout.
func (r *run) checkNoFlapping(i int, now time.Time) {
	since, quiet := r.quietSince()
	if !quiet || r.truth.degradedLinks || now.Sub(since) <= r.convergeTimeout() {
		return
	}
	r.check.fail(invFlapping, "the table of %s changed %v after the last fault",
		r.cluster.Member(i).Name, now.Sub(since).Round(time.Millisecond))
}

// startUnreachable runs a node with a wrong advertised address for the duration of the fault, and
// checks that the cluster rejects it. The ground truth omits this fault, because it must have no
// effect on the other nodes.
func (r *run) startUnreachable(ctx context.Context, ev *scenario.Event) {
	at := -1
	if len(ev.Nodes) > 0 {
		at = ev.Nodes[0]
	}
	r.faultTasks.Go(func() {
		ctx, cancel := context.WithDeadline(ctx, r.start.Add(ev.Until))
		defer cancel()
		began := time.Now()
		name, err := r.control.StartUnreachable(ctx, at)
		r.trace.note("unreachable", name, "")
		// During other faults, its last join attempt may have found no member to reject it.
		since, quiet := r.truth.quietSince()
		disturbed := !quiet || since.After(began) || r.truth.degradedLinks || r.owners() < r.scenario.Nodes
		r.check.check(invReach, errors.Is(err, membership.ErrUnreachable) || disturbed && err != nil, "%s, which is unreachable, got %v; want %v",
			name, err, membership.ErrUnreachable)
	})
}
