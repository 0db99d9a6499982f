package scenario

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/meshnode/meshnode/membership"
)

// calmTime extends the calm of truth by damping. A node that comes and goes again and again is told
// to own nothing for a while. Until that ends, the tables lack it on purpose.
type calmTime struct {
	mu     sync.Mutex
	damped time.Time // until when some node is damped
}

// note records until when a node is damped.
func (c *calmTime) note(until time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if until.After(c.damped) {
		c.damped = until
	}
}

// calm returns since when there has been no fault and no damped node. ok is false while a fault
// lasts.
func (r *run) calm() (since time.Time, ok bool) {
	since, ok = r.truth.calm()
	r.calmed.mu.Lock()
	defer r.calmed.mu.Unlock()
	if r.calmed.damped.After(since) {
		since = r.calmed.damped
	}
	return since, ok
}

// unmoved checks that a change of a table has a reason. The reason is a fault that still lasts, or
// one that ended within the time that nodes may take to agree.
func (r *run) unmoved(i int, now time.Time) {
	since, calm := r.calm()
	if !calm || r.truth.always || now.Sub(since) <= r.bound() {
		return
	}
	r.check.broke(InvFlapping, "the table of %s changed %v after the last fault",
		r.cluster.Member(i).Name, now.Sub(since).Round(time.Millisecond))
}

// unreachable starts a node that no other node can reach, for a while, and checks that no cluster
// admits it. The truth does not record the fault, because it must change nothing.
func (r *run) unreachable(ctx context.Context, a *act) {
	at := -1
	if len(a.nodes) > 0 {
		at = a.nodes[0]
	}
	r.acts.Go(func() {
		ctx, cancel := context.WithDeadline(ctx, r.start.Add(a.until))
		defer cancel()
		began := time.Now()
		name, err := r.cluster.Outcast(ctx, at)
		r.trace.note("unreachable", name, "")
		// With other faults, its last round may have found no member that could refuse it.
		since, calm := r.truth.calm()
		disturbed := !calm || since.After(began) || r.truth.always || r.owners() < r.scenario.Nodes
		r.check.check(InvReach, errors.Is(err, membership.ErrUnreachable) || disturbed && err != nil, "%s, which nobody reaches, got %v; want %v",
			name, err, membership.ErrUnreachable)
	})
}
