package node

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/gossip"
	"github.com/meshnode/meshnode/router"
)

// dampedFor returns for how long this node must still own nothing because it has come and gone
// repeatedly. It returns 0 or less if the time is over, or if no other member serves.
func (r *routing) dampedFor(v *view, cluster *gossip.Cluster) time.Duration {
	until := cluster.DampedUntil()
	if until.IsZero() {
		return 0
	}
	left := time.Until(until)
	for _, m := range v.members.Members {
		if left > 0 && m.Name != r.cfg.Name && m.State == membership.StateServing && r.isProven(v, m.Name) {
			return left
		}
	}
	return 0
}

// DampedUntil returns the end of the time in which this node owns nothing because it has come and
// gone repeatedly, provided that others serve meanwhile. See Limits.Damping. If the time is zero or
// over, the node does not wait.
func (n *Node) DampedUntil() time.Time {
	if cluster := n.routing.cluster.Load(); cluster != nil {
		return cluster.DampedUntil()
	}
	return time.Time{}
}

// waitDamped waits until damping no longer keeps this node from owning keys, or until ctx ends.
func (r *routing) waitDamped(ctx context.Context, cluster *gossip.Cluster) error {
	for {
		v := r.view.Load()
		left := r.dampedFor(v, cluster)
		if left <= 0 {
			return nil
		}
		timer := time.NewTimer(left)
		select {
		case <-timer.C:
		case <-v.changed:
			timer.Stop()
		case <-ctx.Done():
			timer.Stop()
			return ctx.Err()
		}
	}
}

// onDamped makes a serving node own nothing for a while. Membership calls it and waits for it, so
// the work runs in the background. A node that is not ready yet checks for damping itself before it
// announces that it serves.
func (r *routing) onDamped() {
	if r.view.Load().joined {
		r.tasks.Go(r.standBack)
	}
}

// standBack announces that this node owns nothing until it may own keys again.
func (r *routing) standBack() {
	cluster := r.cluster.Load()
	if cluster == nil || r.dampedFor(r.view.Load(), cluster) <= 0 {
		return
	}
	news, err := r.edited(func(s *announcement) { s.damped = true })
	if err != nil || !news {
		return // the first caller waits on behalf of all
	}
	for {
		if err := cluster.UpdateMeta(r.describe); err != nil {
			return
		}
		if err := r.waitDamped(r.ctx, cluster); err != nil {
			return
		}
		if _, err := r.edited(func(s *announcement) { s.damped = false }); err != nil {
			return
		}
		if r.dampedFor(r.view.Load(), cluster) <= 0 {
			break
		}
		_, _ = r.edited(func(s *announcement) { s.damped = true })
	}
	if err := cluster.UpdateMeta(r.describe); err == nil {
		r.log.Info().Msg("this node owns its share again")
	}
}

// announce tells the cluster that the node has joined and what it serves.
func (r *routing) announce(cluster *gossip.Cluster) error {
	r.draftTables()
	return cluster.UpdateMeta(func(m *membership.Meta) {
		// If the node stops, Stop has announced that it drains, or is about to.
		if m.State == membership.StateJoining && !r.life.isStopping() && cluster.Joined() {
			m.State = membership.StateServing
		}
		r.describe(m)
	})
}

// draftTables makes the tables that this node will have once it serves. A first table takes many
// times as long as a change of one. Made after the announcement, it would hold up the keys that the
// others have given up by then.
func (r *routing) draftTables() {
	v := r.view.Load()
	own := membership.Meta{State: membership.StateServing}
	r.describe(&own)
	owners := r.servingMembers(v)
	at, serves := slices.BinarySearchFunc(owners, r.cfg.Name, func(s server, name string) int { return strings.Compare(s.Name, name) })
	self, listed := v.members.Find(r.cfg.Name)
	if serves || !listed || own.State != membership.StateServing || len(owners) < max(r.cfg.Join.MinMembers-1, 1) {
		return
	}
	self.Services = own.Services
	draft := r.place(&v.placements, slices.Insert(owners, at, serverOf(&self)))
	r.draft.Store(&draft)
}

// placed reports whether the table of v has all the owners that this node expects. A node that owns
// nothing is not in the table itself, and needs an owner to route to.
func (r *routing) placed(v *view) bool {
	m, _ := v.members.Find(r.cfg.Name)
	if v.table.Len() < r.expectedOwners(m.State) {
		return false
	}
	return ownsNothing(m.State) || v.table.Has(r.cfg.Name)
}

// expectedOwners returns how many members must own keys before this node is ready. That includes
// this node, if its state lets it own keys.
func (r *routing) expectedOwners(own membership.State) int {
	if ownsNothing(own) {
		return max(r.cfg.Join.MinMembers-1, 1)
	}
	return r.cfg.Join.MinMembers
}

// why returns what a node that is not ready waits for.
func (r *routing) why(v *view) string {
	cluster := r.cluster.Load()
	switch {
	case r.life.isStopped():
		return "it has stopped"
	case r.life.isStopping():
		return "it is stopping"
	case cluster == nil:
		return "it was not started"
	case !cluster.Joined():
		return r.looksFor()
	case r.dampedFor(v, cluster) > 0:
		return fmt.Sprintf("it has come and gone again and again, and owns nothing for another %v", r.dampedFor(v, cluster).Round(time.Second))
	case len(v.members.Members) < r.cfg.Join.MinMembers:
		return fmt.Sprintf("it sees %d of the %d members that it expects", len(v.members.Members), r.cfg.Join.MinMembers)
	case r.life.paused.Load():
		return whyPaused
	case !r.certified():
		return fmt.Sprintf("its own certificate is good no more: %v", *r.prover.own.Load())
	case v.pending() != "":
		return fmt.Sprintf("it has yet to prove the identity of %s", v.pending())
	}
	switch serve := len(r.servingMembers(v)); {
	case serve == 0:
		return "no member serves that it could route to"
	case serve < r.cfg.Join.MinMembers:
		return fmt.Sprintf("%d of the %d members that it expects serve already", serve, r.cfg.Join.MinMembers)
	}
	return "it has just joined"
}

// whyPaused is why a node serves no key after a pause.
const whyPaused = "it did not run for a while, and asks others whether they still count it in"

// overslept reports whether this node must serve no key although its view is ready, because it has
// only just continued after a pause. now is when the call has arrived.
func (r *routing) overslept(now time.Time) bool {
	cluster := r.cluster.Load()
	return cluster != nil && cluster.Paused(now)
}

// mayServe reports whether nothing keeps a node that has joined from serving and routing keys.
func (r *routing) mayServe() bool { return r.certified() && !r.life.paused.Load() }

// onPaused stops this node from serving keys once it has noticed that it did not run for a while.
// It may serve them again when it knows that the others still count it as a member.
func (r *routing) onPaused(paused bool) {
	if paused {
		for _, h := range r.allHandoffs() {
			h.Resumed()
		}
	}
	r.life.paused.Store(paused)
	r.rebuild()
}

// setReady publishes a view that is ready. It returns false if the node has lost its cluster
// meanwhile. See joinAgain.
func (r *routing) setReady() bool {
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	if !r.cluster.Load().Joined() {
		return false
	}
	old := r.view.Load()
	next := *old
	next.ready, next.joined, next.changed = r.mayServe(), true, make(chan struct{})
	r.publishLocked(old, &next)
	return true
}

// joinAgain returns this node to its state before it joined. It is called when this node has
// founded a cluster, and members of the cluster that it belongs to turn up. The node owns nothing
// until it has joined them.
func (n *Node) joinAgain() {
	cluster := n.routing.cluster.Load()
	if n.routing.disown() {
		n.tasks.Go(func() {
			if err := n.join(n.ctx); err != nil && n.ctx.Err() == nil && !n.life.isStopping() {
				n.fail(err)
			}
		})
	}
	err := cluster.UpdateMeta(func(m *membership.Meta) {
		if m.State == membership.StateServing || ownsNothing(m.State) {
			m.State = membership.StateJoining
		}
	})
	if err != nil && n.ctx.Err() == nil {
		n.log.Error().Err(err).Msg("the others cannot be told that this node joins")
	}
}

// disown publishes a view in which this node owns nothing and is not ready. It returns false if
// nothing changed because the node has yet to join.
func (r *routing) disown() bool {
	table, err := router.New(nil, r.cfg.Table)
	if err != nil { // New has checked the parameters
		r.log.Error().Err(err).Msg("no empty table can be made")
		return false
	}
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	old := r.view.Load()
	if !old.joined {
		return false
	}
	next := *old
	next.placements = placements{placement: &placement{table: table, set: r.setOf(&next, nil)}}
	next.ready, next.joined, next.changed = false, false, make(chan struct{})
	r.noteLocked(&next, old)
	r.publishLocked(old, &next)
	return true
}

// readyBy is Ready for the given view.
func (r *routing) readyBy(v *view) (ready bool, why string) {
	if v.ready && !r.life.isStopping() {
		return true, ""
	}
	return false, r.why(v)
}
