package routing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/membership/gossip"
	"github.com/meshnode/meshnode/internal/membership/member"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/rpc"
)

// whyNotJoined describes why this node has not joined a cluster yet.
func (r *Router) whyNotJoined() string {
	c := r.cluster.Load()
	if c != nil && c.Listening() {
		return "it is listening for existing members before it bootstraps a cluster"
	}
	if c != nil && (errors.Is(c.JoinError(), membership.ErrUnreachable) || errors.Is(c.JoinError(), member.ErrNameNotReleased)) {
		return fmt.Sprintf("its cluster has not admitted it: %v", c.JoinError())
	}
	var options []string
	if r.hasSeeds {
		options = append(options, "a seed")
	}
	if r.knownPeers == 1 {
		options = append(options, "the peer in "+r.storeName)
	} else if r.knownPeers > 1 {
		options = append(options, fmt.Sprintf("one of the %d peers in %s", r.knownPeers, r.storeName))
	}
	wanted := "it is looking for " + cmp.Or(strings.Join(options, ", or "), "a seed")
	if c != nil {
		if refusals := c.PermanentJoinError(); refusals != nil {
			return fmt.Sprintf("%s that admits it; refused by %v", wanted, refusals)
		}
	}
	return wanted + " that answers"
}

// holdDownLeft returns the remaining time for which flap damping keeps this node from owning keys.
// It returns 0 if the hold-down has expired or no other verified member serves.
func (r *Router) holdDownLeft(v *View, cluster *gossip.Cluster) time.Duration {
	until := cluster.DampedUntil()
	if until.IsZero() {
		return 0
	}
	left := time.Until(until)
	for _, m := range v.Members.Members {
		if left > 0 && m.Name != r.cfg.Name && m.State == membership.StateServing && r.isVerified(v, m.Name) {
			return left
		}
	}
	return 0
}

// waitHoldDown waits until this node's hold-down no longer applies, or ctx is done.
func (r *Router) waitHoldDown(ctx context.Context, cluster *gossip.Cluster) error {
	for {
		v := r.view.Load()
		left := r.holdDownLeft(v, cluster)
		if left <= 0 {
			return nil
		}
		select {
		case <-time.After(left):
		case <-v.Changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// onDamped starts a hold-down on a node that has joined. It works in the background, because
// membership blocks on the callback. A joining node waits for its hold-down in joinOnce instead.
func (r *Router) onDamped() {
	if r.view.Load().Joined {
		r.tasks.Go(r.holdDown)
	}
}

// holdDown puts this node on standby until its hold-down expires or no other member serves.
func (r *Router) holdDown() {
	cluster := r.cluster.Load()
	if cluster == nil || r.holdDownLeft(r.view.Load(), cluster) <= 0 {
		return
	}
	changed, err := r.updateAnnouncement(func(s *announcement) { s.damped = true })
	if err != nil || !changed {
		return // another goroutine already runs the hold-down
	}
	for {
		if err := cluster.UpdateMeta(r.fillMeta); err != nil {
			return
		}
		if err := r.waitHoldDown(r.ctx, cluster); err != nil {
			return
		}
		if _, err := r.updateAnnouncement(func(s *announcement) { s.damped = false }); err != nil {
			return
		}
		if r.holdDownLeft(r.view.Load(), cluster) <= 0 {
			break
		}
		_, _ = r.updateAnnouncement(func(s *announcement) { s.damped = true })
	}
	if err := cluster.UpdateMeta(r.fillMeta); err == nil {
		r.log.Info().Msg("hold-down ended; this node owns keys again")
	}
}

// announce gossips that this node has joined, and which services it serves.
func (r *Router) announce(cluster *gossip.Cluster) error {
	_, _ = r.updateAnnouncement(func(*announcement) { r.storage.joined = true }) // its size does not change
	r.draftTables()
	return cluster.UpdateMeta(func(m *member.Meta) {
		// A stopping node has announced that it is draining, or is about to.
		if m.State == membership.StateJoining && !r.Stopping() && cluster.Joined() {
			m.State = membership.StateServing
		}
		r.fillMeta(m)
	})
}

// draftTables precomputes the tables that this node will have once it serves. Building a first
// table takes many times longer than updating one. Doing it after the announcement would delay
// calls for the keys that other members have already given up.
func (r *Router) draftTables() {
	v := r.view.Load()
	own := member.Meta{State: membership.StateServing}
	r.fillMeta(&own)
	owners := r.servingMembers(v)
	at, serves := slices.BinarySearchFunc(owners, r.cfg.Name, func(s serviceMember, name string) int { return strings.Compare(s.Name, name) })
	self, listed := v.Members.Find(r.cfg.Name)
	if serves || !listed || own.State != membership.StateServing || len(owners) < max(r.minMembers()-1, 1) {
		return
	}
	self.Services = own.Services
	draft := r.place(&v.placements, slices.Insert(owners, at, serviceMemberOf(&self)))
	r.draft.Store(&draft)
}

// hasExpectedOwners reports whether v's table has at least the expected number of owners, including
// this node unless it is an observer or on standby.
func (r *Router) hasExpectedOwners(v *View) bool {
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
		return max(r.minMembers()-1, 1)
	}
	return r.minMembers()
}

// WhyNotReady describes the condition that keeps this node from being ready.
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
		return r.whyNotJoined()
	case r.holdDownLeft(v, cluster) > 0:
		return fmt.Sprintf("it is flapping and is held down for another %v", r.holdDownLeft(v, cluster).Round(time.Second))
	case len(v.Members.Members) < r.minMembers():
		return fmt.Sprintf("it sees %d of the %d members that it expects", len(v.Members.Members), r.minMembers())
	case r.paused.Load():
		return WhyPaused
	case !r.ownCertValid():
		return fmt.Sprintf("its own certificate is no longer valid: %v", *r.verifier.ownCertErr.Load())
	case v.pending() != "":
		return fmt.Sprintf("it is waiting to verify the identity of %s", v.pending())
	}
	switch serve := len(r.servingMembers(v)); {
	case serve == 0:
		return "there is no serving member to route to"
	case serve < r.minMembers():
		return fmt.Sprintf("%d of %d expected members are serving", serve, r.minMembers())
	}
	return "it has just joined"
}

// WhyPaused is the reason that a node gives for not being ready after a process pause.
const WhyPaused = "it was paused and is confirming that it is still a member"

// Paused reports whether this node has just resumed from a process pause, and must not serve keys
// even if its view is ready. now is the arrival time of the call.
func (r *Router) Paused(now time.Time) bool {
	cluster := r.cluster.Load()
	return cluster != nil && cluster.Paused(now)
}

// mayServe reports whether a node that has joined may serve and route keys: its certificate is
// valid, and it is not recovering from a pause.
func (r *Router) mayServe() bool { return r.ownCertValid() && !r.paused.Load() }

// Readiness reports whether this node is ready according to v and, if it is not, the reason.
func (r *Router) Readiness(v *View) (ready bool, why string) {
	if v.Ready && !r.Stopping() {
		return true, ""
	}
	return false, r.WhyNotReady(v)
}

// AwaitRoutable implements extension.Routing.
func (r *Router) AwaitRoutable(ctx context.Context, service uint64, timeout time.Duration) error {
	var expired <-chan time.Time
	for v := r.View(); !v.Ready && !r.Stopping() && v.CheckServed(service) == nil; v = r.View() {
		if expired == nil {
			expired = time.After(timeout)
		}
		select {
		case <-v.Changed:
		case <-ctx.Done():
			return ctx.Err()
		case <-expired:
			return rpc.Errorf(rpc.Unavailable, "node %s is not ready: %s", r.cfg.Name, r.WhyNotReady(v))
		}
	}
	return nil
}
