package routing

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/membership/member"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// Join finds a seed, waits for the expected members, and makes the node ready.
func (r *Router) Join(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.ctx, cancel)() // also cancel when the node stops
	if r.cfg.MinMembers > 1 {
		go r.adoptPeak(ctx)
	}
	for {
		if err := r.joinOnce(ctx); err != nil {
			return err
		}
		if r.setReady() {
			break
		}
	}
	r.watchOnce.Do(func() { r.tasks.Go(r.watchLinks) })
	r.onDamped() // in case a hold-down began during the join
	v := r.view.Load()
	r.log.Info().Int("members", len(v.Members.Members)).
		Stringer("fingerprint", v.Table.Fingerprint()).Msg("ready")
	return nil
}

// joinOnce joins, announces this node, and waits for the expected members to be verified and serve.
func (r *Router) joinOnce(ctx context.Context) error {
	cluster := r.cluster.Load()
	if err := cluster.Join(ctx); err != nil {
		return fmt.Errorf("node %s cannot join: %w", r.cfg.Name, err)
	}
	enough := func(v *View) bool { return len(v.Members.Members) >= r.minMembers() }
	if err := r.WaitView(ctx, enough); err != nil {
		return fmt.Errorf("node %s: %s: %w", r.cfg.Name, r.WhyNotReady(r.view.Load()), err)
	}
	// A node receives calls as soon as it announces that it serves, so it must have verified the
	// other serving members by then.
	if err := r.waitVerified(ctx, cluster); err != nil {
		return fmt.Errorf("node %s: %s: %w", r.cfg.Name, r.WhyNotReady(r.view.Load()), err)
	}
	if err := r.waitHoldDown(ctx, cluster); err != nil {
		return fmt.Errorf("node %s: %s: %w", r.cfg.Name, r.WhyNotReady(r.view.Load()), err)
	}
	if err := r.announce(cluster); err != nil {
		return err
	}
	// Some members may not be serving yet. A table without them would assign their keys to the few
	// that are.
	complete := func(v *View) bool {
		return r.hasExpectedOwners(v) && (v.pending() == "" || r.verifier.timedOut.Load()) || !cluster.Joined()
	}
	if err := r.WaitView(ctx, complete); err != nil {
		return fmt.Errorf("node %s: %s: %w", r.cfg.Name, r.WhyNotReady(r.view.Load()), err)
	}
	// The first of several nodes that start together would own all keys until the others have heard of it.
	briefly, cancel := context.WithTimeout(ctx, joinerWait)
	defer cancel()
	_ = r.WaitView(briefly, func(v *View) bool { // they may be waiting for more members
		return v.Table.Len() > 1 || !slices.ContainsFunc(v.Members.Members, func(m member.Info) bool {
			return m.Name != r.cfg.Name && m.State == membership.StateJoining
		})
	})
	return nil
}

// joinerWait is how long the only owner waits for joining members before it is ready.
const joinerWait = 3 * time.Second

// setReady publishes a view in which this node has joined. It returns false if the node has to join
// again instead; see rejoin.
func (r *Router) setReady() bool {
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	if !r.cluster.Load().Joined() {
		return false
	}
	old := r.view.Load()
	next := *old
	next.Ready, next.Joined, next.Changed = r.mayServe(), true, make(chan struct{})
	r.publishLocked(old, &next)
	return true
}

// rejoin resets this node to the joining state. Membership calls it when this node has bootstrapped
// a cluster of its own and then discovers the cluster that it belongs to. The node owns no keys
// until it has joined that cluster.
func (r *Router) rejoin() {
	cluster := r.cluster.Load()
	if r.resetView() {
		r.tasks.Go(func() {
			if err := r.Join(r.ctx); err != nil && r.ctx.Err() == nil && !r.Stopping() {
				r.cfg.OnFailure(err)
			}
		})
	}
	err := cluster.UpdateMeta(func(m *member.Meta) {
		if m.State == membership.StateServing || ownsNothing(m.State) {
			m.State = membership.StateJoining
		}
	})
	if err != nil && r.ctx.Err() == nil {
		r.log.Error().Err(err).Msg("failed to announce that this node is rejoining")
	}
}

// resetView returns the node to joining: it publishes a view with an empty table that is neither
// joined nor ready. It returns false, and publishes nothing, if the node has not joined yet.
func (r *Router) resetView() bool {
	table, err := router.New(nil, r.cfg.Table)
	if err != nil { // New has checked the parameters
		r.log.Error().Err(err).Msg("failed to build an empty ownership table")
		return false
	}
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	old := r.view.Load()
	if !old.Joined {
		return false
	}
	next := *old
	next.placements = placements{Placement: &Placement{Table: table, Set: r.setOf(&next, nil)}}
	next.Ready, next.Joined, next.Changed = false, false, make(chan struct{})
	r.recordChangesLocked(&next, old)
	r.publishLocked(old, &next)
	return true
}

// routedDialProbes is the dial timeout of AwaitRouted, in multiples of Config.ProbeTimeout. It
// allows for a TLS handshake on a busy machine.
const routedDialProbes = 10

// AwaitRouted waits up to MemberWait until this node's neighbors route to it. Each member batches
// membership changes before it applies them, so this node can be ready before they know of it.
// Failures are ignored, because gossip reaches those members later.
func (r *Router) AwaitRouted(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, MemberWait)
	defer cancel()
	defer context.AfterFunc(r.ctx, cancel)()
	dialing, stop := context.WithTimeout(ctx, routedDialProbes*max(r.cfg.ProbeTimeout, DefaultProbeTimeout(r.cfg.Profile)))
	defer stop()
	var all sync.WaitGroup
	for _, m := range r.cluster.Load().Neighbors() {
		all.Go(func() {
			conn, err := r.Endpoint.Dial(dialing, m.Addr.String(), m.Name)
			if err == nil {
				defer conn.Close()
				_, err = r.callReach(ctx, conn, &ReachRequest{Node: r.cfg.Name, Boot: r.cfg.Boot, Routed: true})
			}
			if err != nil {
				r.log.Debug().Str("member", m.Name).Err(err).Msg("a member has not confirmed that it routes to this node")
			}
		})
	}
	all.Wait()
}

// awaitRoute is the server side of AwaitRouted. It waits until the view shows that the caller has
// joined and that its identity verification is no longer pending.
func (r *Router) awaitRoute(ctx context.Context, name string, boot uint64) error {
	ctx, cancel := context.WithTimeout(ctx, MemberWait)
	defer cancel()
	if r.WaitView(ctx, func(v *View) bool {
		p := v.Peers[name]
		return p != nil && p.boot == boot && p.state != membership.StateJoining && p.identity != identityPending
	}) != nil {
		return rpc.Errorf(rpc.Unavailable, "node %s does not route to %s yet", r.cfg.Name, name)
	}
	return nil
}
