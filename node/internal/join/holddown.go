package join

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/membership/gossip"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/rpc"
)

// mayWithhold reports whether all of this node's services have enough other servers.
func (j *Joiner) mayWithhold(v *routing.View) bool {
	for _, service := range append(j.announcer.Offered(), routing.MeshName) {
		if !v.HasEnoughOtherServers(service) {
			return false
		}
	}
	return true
}

// holdDownLeft returns the remaining time for which flap damping keeps this node from owning keys. It waives the hold-down
// if a service needs the node. That is final, or servers that return together would see each other, and all go on standby.
func (j *Joiner) holdDownLeft(v *routing.View) time.Duration {
	until := j.heldUntil.Load()
	left := max(time.Until(time.Unix(0, until)), 0)
	if left > 0 && !j.mayWithhold(v) {
		j.heldUntil.CompareAndSwap(until, 0)
		return 0
	}
	return left
}

// voteTimeout limits the wait for the members' answers in hasFlapped, beyond their latency.
const voteTimeout = time.Second

// confirmHoldDown starts the latest requested hold-down if the members agree. If not, it checks again after each of the delays.
func (j *Joiner) confirmHoldDown(ctx context.Context, cluster *gossip.Cluster, delays ...time.Duration) {
	until := cluster.DampedUntil()
	if isNew := time.Now().Before(until) && j.requested.Swap(until.UnixNano()) != until.UnixNano(); !isNew {
		return
	}
	for _, delay := range append(delays, 0) {
		if j.mayWithhold(j.router.View()) && j.hasFlapped(ctx) {
			j.cfg.Log.Warn().Dur("for_ms", time.Until(until)).Msg("this node is flapping; it owns no keys until the hold-down expires")
			j.heldUntil.Store(until.UnixNano())
			return
		}
		pause.Sleep(ctx, delay)
	}
	if j.mayWithhold(j.router.View()) { // Otherwise it is waived, and further requests for it stay duplicates.
		cluster.RejectHoldDown(until)
	}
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

// waitHoldDown waits until this node's hold-down no longer applies, or ctx is done.
func (j *Joiner) waitHoldDown(ctx context.Context) error {
	for {
		v := j.router.View()
		left := j.holdDownLeft(v)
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
func (j *Joiner) onDamped() {
	if j.router.View().Joined {
		j.router.Go(j.holdDown)
	}
}

// holdDown puts this node on standby until its hold-down expires or a service needs it.
func (j *Joiner) holdDown() {
	cluster := j.router.Cluster()
	if cluster == nil {
		return
	}
	// The request may arrive before this node has found all members again.
	rejoin := gossip.Profile(j.cfg.Profile).MaxPause()
	j.confirmHoldDown(j.ctx, cluster, rejoin/32, rejoin/8, rejoin/2)
	if j.holdDownLeft(j.router.View()) <= 0 {
		return
	}
	if !j.announcer.SetDamped(true) {
		return // another goroutine already runs the hold-down
	}
	for {
		if err := cluster.UpdateMeta(j.announcer.Fill); err != nil {
			return
		}
		if err := j.waitHoldDown(j.ctx); err != nil {
			return
		}
		j.announcer.SetDamped(false)
		if j.holdDownLeft(j.router.View()) <= 0 {
			break
		}
		j.announcer.SetDamped(true)
	}
	if err := cluster.UpdateMeta(j.announcer.Fill); err == nil {
		j.cfg.Log.Info().Msg("hold-down ended; this node owns keys again")
	}
}
