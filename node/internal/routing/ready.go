package routing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/gossip"
)

// looksFor says what a node that has not found its cluster is looking for.
func (r *Router) looksFor() string {
	c := r.cluster.Load()
	if c != nil && c.Listening() {
		return "it listens for members of its cluster before it founds one"
	}
	if c != nil && (errors.Is(c.JoinError(), membership.ErrUnreachable) || errors.Is(c.JoinError(), membership.ErrNameNotReleased)) {
		return fmt.Sprintf("its cluster does not let it in: %v", c.JoinError())
	}
	var options []string
	if r.hasSeeds {
		options = append(options, "a seed")
	}
	if r.knownPeers == 1 {
		options = append(options, "the peer in "+r.knownAt)
	} else if r.knownPeers > 1 {
		options = append(options, fmt.Sprintf("one of the %d peers in %s", r.knownPeers, r.knownAt))
	}
	wanted := "it looks for " + cmp.Or(strings.Join(options, ", or "), "a seed")
	if c != nil {
		if refusals := c.PermanentJoinError(); refusals != nil {
			return fmt.Sprintf("%s that lets it in; refused by %v", wanted, refusals)
		}
	}
	return wanted + " that answers"
}

// dampedFor returns for how long this node must still own nothing because it has come and gone
// repeatedly. It returns 0 or less if the time is over, or if no other member serves.
func (r *Router) dampedFor(v *View, cluster *gossip.Cluster) time.Duration {
	until := cluster.DampedUntil()
	if until.IsZero() {
		return 0
	}
	left := time.Until(until)
	for _, m := range v.Members.Members {
		if left > 0 && m.Name != r.cfg.Name && m.State == membership.StateServing && r.isProven(v, m.Name) {
			return left
		}
	}
	return 0
}

// waitDamped waits until damping no longer keeps this node from owning keys, or until ctx ends.
func (r *Router) waitDamped(ctx context.Context, cluster *gossip.Cluster) error {
	for {
		v := r.view.Load()
		left := r.dampedFor(v, cluster)
		if left <= 0 {
			return nil
		}
		timer := time.NewTimer(left)
		select {
		case <-timer.C:
		case <-v.Changed:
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
func (r *Router) onDamped() {
	if r.view.Load().Joined {
		r.tasks.Go(r.standBack)
	}
}

// standBack announces that this node owns nothing until it may own keys again.
func (r *Router) standBack() {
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
func (r *Router) announce(cluster *gossip.Cluster) error {
	r.draftTables()
	return cluster.UpdateMeta(func(m *membership.Meta) {
		// If the node stops, Stop has announced that it drains, or is about to.
		if m.State == membership.StateJoining && !r.Stopping() && cluster.Joined() {
			m.State = membership.StateServing
		}
		r.describe(m)
	})
}

// draftTables makes the tables that this node will have once it serves. A first table takes many
// times as long as a change of one. Made after the announcement, it would hold up the keys that the
// others have given up by then.
func (r *Router) draftTables() {
	v := r.view.Load()
	own := membership.Meta{State: membership.StateServing}
	r.describe(&own)
	owners := r.servingMembers(v)
	at, serves := slices.BinarySearchFunc(owners, r.cfg.Name, func(s serviceMember, name string) int { return strings.Compare(s.Name, name) })
	self, listed := v.Members.Find(r.cfg.Name)
	if serves || !listed || own.State != membership.StateServing || len(owners) < max(r.cfg.MinMembers-1, 1) {
		return
	}
	self.Services = own.Services
	draft := r.place(&v.placements, slices.Insert(owners, at, serverOf(&self)))
	r.draft.Store(&draft)
}

// placed reports whether the table of v has all the owners that this node expects. A node that owns
// nothing is not in the table itself, and needs an owner to route to.
func (r *Router) placed(v *View) bool {
	m, _ := v.Members.Find(r.cfg.Name)
	if v.Table.Len() < r.expectedOwners(m.State) {
		return false
	}
	return ownsNothing(m.State) || v.Table.Has(r.cfg.Name)
}

// expectedOwners returns how many members must own keys before this node is ready. That includes
// this node, if its state lets it own keys.
func (r *Router) expectedOwners(own membership.State) int {
	if ownsNothing(own) {
		return max(r.cfg.MinMembers-1, 1)
	}
	return r.cfg.MinMembers
}

// WhyNotReady returns what a node that is not ready waits for.
func (r *Router) WhyNotReady(v *View) string {
	cluster := r.cluster.Load()
	switch {
	case r.stopped.Load():
		return "it has stopped"
	case r.Stopping():
		return "it is stopping"
	case cluster == nil:
		return "it was not started"
	case !cluster.Joined():
		return r.looksFor()
	case r.dampedFor(v, cluster) > 0:
		return fmt.Sprintf("it has come and gone again and again, and owns nothing for another %v", r.dampedFor(v, cluster).Round(time.Second))
	case len(v.Members.Members) < r.cfg.MinMembers:
		return fmt.Sprintf("it sees %d of the %d members that it expects", len(v.Members.Members), r.cfg.MinMembers)
	case r.paused.Load():
		return WhyPaused
	case !r.certified():
		return fmt.Sprintf("its own certificate is good no more: %v", *r.prover.own.Load())
	case v.pending() != "":
		return fmt.Sprintf("it has yet to prove the identity of %s", v.pending())
	}
	switch serve := len(r.servingMembers(v)); {
	case serve == 0:
		return "no member serves that it could route to"
	case serve < r.cfg.MinMembers:
		return fmt.Sprintf("%d of the %d members that it expects serve already", serve, r.cfg.MinMembers)
	}
	return "it has just joined"
}

// WhyPaused is why a node serves no key after a pause.
const WhyPaused = "it did not run for a while, and asks others whether they still count it in"

// Paused reports whether this node must serve no key although its view is ready, because it has
// only just continued after a pause. now is when the call has arrived.
func (r *Router) Paused(now time.Time) bool {
	cluster := r.cluster.Load()
	return cluster != nil && cluster.Paused(now)
}

// mayServe reports whether nothing keeps a node that has joined from serving and routing keys.
func (r *Router) mayServe() bool { return r.certified() && !r.paused.Load() }

// Readiness is Ready for the given view.
func (r *Router) Readiness(v *View) (ready bool, why string) {
	if v.Ready && !r.Stopping() {
		return true, ""
	}
	return false, r.WhyNotReady(v)
}
