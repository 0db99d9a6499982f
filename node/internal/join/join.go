package join

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/gossip"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/rpc"
)

// Join finds a seed, waits for the expected members, and makes the node ready.
func (j *Joiner) Join(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(j.ctx, cancel)() // also cancel when the node stops
	if j.cfg.MinMembers > 1 {
		go j.adoptPeak(ctx)
	}
	for {
		if err := j.withCluster(ctx, j.joinOnce); err != nil {
			return err
		}
		if j.router.MarkJoined() {
			break
		}
	}
	j.router.Isolation.Start()
	j.onDamped() // in case a hold-down began during the join
	v := j.router.View()
	j.cfg.Log.Info().Int("members", len(v.Members.Members)).
		Stringer("fingerprint", v.Table.Fingerprint()).Msg("ready")
	return nil
}

// JoinAddrs implements node.Node.Join.
func (j *Joiner) JoinAddrs(ctx context.Context, addrs []string) error {
	return j.withCluster(ctx, func(ctx context.Context, cluster *gossip.Cluster) error {
		if err := cluster.JoinAddrs(ctx, addrs); err != nil {
			return fmt.Errorf("node %s cannot join: %w", j.cfg.Name, err)
		}
		found := cluster.Snapshot().Version
		if err := j.router.WaitView(ctx, func(v *routing.View) bool { return v.Members.Version >= found }); err != nil {
			return err
		}
		if !j.router.View().Joined { // The node's own start does the rest.
			return nil
		}
		if err := j.router.Verifier.Await(ctx, cluster); err != nil {
			return err
		}
		j.AwaitRouted(ctx)
		return nil
	})
}

// joinOnce joins, announces this node, and waits for the expected members to be verified and serve.
func (j *Joiner) joinOnce(ctx context.Context, cluster *gossip.Cluster) error {
	if err := cluster.Join(ctx); err != nil {
		return fmt.Errorf("node %s cannot join: %w", j.cfg.Name, err)
	}
	found := cluster.Snapshot().Version // the view may still lack the members that the join has found
	enough := func(v *routing.View) bool {
		return v.Members.Version >= found && len(v.Members.Members) >= j.router.MinMembers()
	}
	if err := j.router.WaitView(ctx, enough); err != nil {
		return fmt.Errorf("node %s: %s: %w", j.cfg.Name, j.router.WhyNotReady(j.router.View()), err)
	}
	// A node receives calls as soon as it announces that it serves, so it must have verified the
	// other serving members by then.
	if err := j.router.Verifier.Await(ctx, cluster); err != nil {
		return fmt.Errorf("node %s: %s: %w", j.cfg.Name, j.router.WhyNotReady(j.router.View()), err)
	}
	j.confirmHoldDown(ctx, cluster)
	if err := j.events.BeforeServing(ctx); err != nil {
		return fmt.Errorf("node %s: %s: %w", j.cfg.Name, j.router.WhyNotReady(j.router.View()), err)
	}
	if err := j.announce(cluster); err != nil {
		return err
	}
	// Some members may not be serving yet. A table without them would assign their keys to the few
	// that are.
	complete := func(v *routing.View) bool {
		return j.router.HasExpectedOwners(v) && j.router.Verifier.Settled(v) || !cluster.Joined()
	}
	if err := j.router.WaitView(ctx, complete); err != nil {
		return fmt.Errorf("node %s: %s: %w", j.cfg.Name, j.router.WhyNotReady(j.router.View()), err)
	}
	// The first of several nodes that start together would own all keys until the others have heard of it.
	briefly, cancel := context.WithTimeout(ctx, joinerWait)
	defer cancel()
	_ = j.router.WaitView(briefly, func(v *routing.View) bool { // they may be waiting for more members
		return v.Table.Len() > 1 || !slices.ContainsFunc(v.Members.Members, func(m member.Info) bool {
			return m.Name != j.cfg.Name && m.State == membership.StateJoining
		})
	})
	return nil
}

// joinerWait is how long the only owner waits for joining members before it is ready.
const joinerWait = 3 * time.Second

// rejoin resets this node to the joining state. Membership calls it when this node has bootstrapped
// a cluster of its own and then discovers the cluster that it belongs to. The node owns no keys
// until it has joined that cluster.
func (j *Joiner) rejoin() {
	cluster := j.router.Cluster()
	if j.router.MarkJoining() {
		j.router.Go(func() {
			if err := j.Join(j.ctx); err != nil && j.ctx.Err() == nil && !j.router.Stopping() {
				j.events.OnFailure(err)
			}
		})
	}
	err := cluster.UpdateMeta(func(m *member.Meta) {
		if m.State == membership.StateServing || member.OwnsNothing(m.State) {
			m.State = membership.StateJoining
		}
	})
	if err != nil && j.ctx.Err() == nil {
		j.cfg.Log.Error().Err(err).Msg("failed to announce that this node is rejoining")
	}
}

// routedDialProbes is the dial timeout of AwaitRouted, in multiples of Config.ProbeTimeout. It
// allows for a TLS handshake on a busy machine.
const routedDialProbes = 10

func (j *Joiner) routedDialTimeout(name string) time.Duration {
	timeout := routedDialProbes * max(j.cfg.ProbeTimeout, routing.DefaultProbeTimeout(j.cfg.Profile))
	if p := j.router.View().Peers[name]; p != nil {
		return max(timeout, p.LikelyLatency().Dial)
	}
	return timeout
}

// AwaitRouted waits up to routing.MemberWait until this node's neighbors route to it. Each member batches
// membership changes before it applies them, so this node can be ready before they know of it.
// Failures are ignored, because gossip reaches those members later.
func (j *Joiner) AwaitRouted(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, routing.MemberWait)
	defer cancel()
	defer context.AfterFunc(j.ctx, cancel)()
	var all sync.WaitGroup
	for _, m := range j.router.Cluster().Neighbors() {
		all.Go(func() {
			dialing, stop := context.WithTimeout(ctx, j.routedDialTimeout(m.Name))
			defer stop()
			conn, err := j.router.Links.Contact(dialing, member.Identity{Name: m.Name, Boot: m.Boot}, m.Addr)
			if err == nil {
				_, err = j.callReach(ctx, conn, &ReachRequest{Node: j.cfg.Name, Boot: j.cfg.Boot, Routed: true})
			}
			if err != nil {
				j.cfg.Log.Debug().Str("member", m.Name).Err(err).Msg("a member has not confirmed that it routes to this node")
			}
		})
	}
	all.Wait()
}

// awaitRoute is the server side of AwaitRouted. It waits until the view shows that the caller has
// joined and that its identity verification is no longer pending.
func (j *Joiner) awaitRoute(ctx context.Context, name string, boot uint64) error {
	ctx, cancel := context.WithTimeout(ctx, routing.MemberWait)
	defer cancel()
	if j.router.WaitView(ctx, func(v *routing.View) bool { return v.HasJoined(name, boot) }) != nil {
		return rpc.Errorf(rpc.Unavailable, "node %s does not route to %s yet", j.cfg.Name, name)
	}
	return nil
}

// announce gossips that this node has joined, and which services it serves.
func (j *Joiner) announce(cluster *gossip.Cluster) error {
	j.announcer.MarkJoined()
	own := member.Meta{State: membership.StateServing}
	if j.announcer.Fill(&own); own.State == membership.StateServing {
		j.router.DraftTables(&own)
	}
	return cluster.UpdateMeta(func(m *member.Meta) {
		// A stopping node has announced that it is draining, or is about to.
		if m.State == membership.StateJoining && !j.router.Stopping() && cluster.Joined() {
			m.State = membership.StateServing
		}
		j.announcer.Fill(m)
	})
}

const peakPoll = time.Second

// adoptPeak asks one joined member after another until ctx is done. If the cluster has had
// Config.MinMembers owners, this node waits only for the current ones.
func (j *Joiner) adoptPeak(ctx context.Context) {
	for round := 0; pause.Sleep(ctx, peakPoll); round++ {
		var joined []string
		for _, m := range j.router.View().Members.Members {
			if m.Name != j.cfg.Name && (m.State == membership.StateServing || member.OwnsNothing(m.State)) {
				joined = append(joined, m.Name)
			}
		}
		if len(joined) == 0 {
			continue
		}
		reply, err := adminrpc.Ping.Call(ctx, outbound.PlusLatency(j.caller), nil, rpc.Peer(joined[round%len(joined)]), rpc.Timeout(peakPoll))
		// A member that sees no owners is not ready until this node serves.
		if err != nil || !reply.Ready && reply.Owners > 0 || reply.PeakOwners < j.cfg.MinMembers || reply.Owners >= j.router.MinMembers() {
			continue
		}
		j.cfg.Log.Info().Str("member", reply.Node).Int("owners", reply.Owners).Msg("the cluster is already running; not waiting for the expected number of members")
		j.router.ExpectOnly(reply.Owners, reply.PeakOwners)
	}
}
