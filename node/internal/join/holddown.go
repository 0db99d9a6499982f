package join

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/membership/gossip"
	"github.com/meshnode/meshnode/rpc"
)

// voteTimeout limits the wait for the members' answers in hasFlapped, beyond their latency.
const voteTimeout = time.Second

// confirmHoldDown starts the latest requested hold-down if the members agree. If not, it checks again after each of the delays.
func (j *Joiner) confirmHoldDown(ctx context.Context, cluster *gossip.Cluster, delays ...time.Duration) {
	requested := cluster.DampedUntil()
	left := time.Until(requested)
	if isNew := left > 0 && j.requested.Swap(requested.UnixNano()) != requested.UnixNano(); !isNew {
		return
	}
	until := time.Now().Add(left) // on the monotonic clock
	for _, delay := range append(delays, 0) {
		if j.hasFlapped(ctx) {
			j.holdDown(until)
			return
		}
		pause.Sleep(ctx, delay)
	}
	cluster.RejectHoldDown(requested)
}

// holdDown asks for this node's demotion until a time. It does not wait for that time.
func (j *Joiner) holdDown(until time.Time) {
	j.cfg.Log.Warn().Dur("for_ms", time.Until(until)).Msg("this node is flapping; it asks to be demoted until the hold-down expires")
	j.announcer.Damp(until)
	j.router.Go(func() {
		if pause.Sleep(j.ctx, time.Until(until)) && !j.announcer.Damp(until) {
			j.cfg.Log.Info().Msg("hold-down ended; this node owns keys again")
		}
	})
}

// hasFlapped reports whether at least half of the members have seen this node flap. One member's request proves nothing,
// because a minority that was cut off has seen healthy nodes fail. A member that does not answer has no vote.
func (j *Joiner) hasFlapped(ctx context.Context) bool {
	answers, _ := Reach.Gather(ctx, outbound.PlusLatency(j.caller), &ReachRequest{Node: j.cfg.Name, Boot: j.cfg.Boot}, rpc.Timeout(voteTimeout))
	votes := 0
	for _, a := range answers {
		if a.Err == nil && a.Reply.WaitMillis > 0 {
			votes++
		}
	}
	return 2*votes >= len(j.router.View().Members.Members)
}

// onDamped confirms a hold-down for a node that has joined. It works in the background, because
// membership blocks on the callback. A joining node does so in joinOnce instead, before it announces that it serves.
func (j *Joiner) onDamped() {
	if !j.router.View().Joined {
		return
	}
	rejoin := gossip.Profile(j.cfg.Profile).MaxPause() // The request may arrive before this node has found all members again.
	j.router.Go(func() { j.confirmHoldDown(j.ctx, j.router.Cluster(), rejoin/32, rejoin/8, rejoin/2) })
}
