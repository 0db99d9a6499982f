package join

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/membership/gossip"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/rpc"
)

// holdDownLeft returns the remaining time for which flap damping keeps this node from owning keys. It returns 0 if the
// hold-down has expired or was waived, or if one of the node's services has too few other servers.
func (j *Joiner) holdDownLeft(v *routing.View, cluster *gossip.Cluster) time.Duration {
	until := cluster.DampedUntil()
	if until.IsZero() || until.UnixNano() == j.waived.Load() {
		return 0
	}
	for _, service := range append(j.announcer.Offered(), routing.MeshName) {
		if !v.MayWithhold(service) {
			return 0
		}
	}
	return max(time.Until(until), 0)
}

// voteTimeout limits the wait for the members' answers in confirmHoldDown, beyond their latency.
const voteTimeout = time.Second

// confirmHoldDown reports whether a requested hold-down applies, and at least half of the members have seen this node flap.
// One member's request proves nothing: a minority that was cut off has seen healthy nodes fail.
func (j *Joiner) confirmHoldDown(ctx context.Context, cluster *gossip.Cluster) bool {
	until := cluster.DampedUntil()
	left := j.holdDownLeft(j.router.View(), cluster)
	if left <= 0 {
		j.waived.Store(until.UnixNano())
		return false
	}
	// A member that does not answer has no vote.
	answers, _ := Reach.Gather(ctx, outbound.PlusLatency(j.caller), &ReachRequest{Node: j.cfg.Name, Boot: j.cfg.Boot}, rpc.Timeout(voteTimeout))
	votes := 0
	for _, a := range answers {
		if a.Err == nil && a.Reply.WaitMillis > 0 {
			votes++
		}
	}
	if 2*votes < len(j.router.View().Members.Members) {
		cluster.CancelHoldDown()
		return false
	}
	j.cfg.Log.Warn().Dur("for_ms", left).Msg("this node is flapping; it owns no keys until the hold-down expires")
	return true
}

// waitHoldDown waits until this node's hold-down no longer applies, or ctx is done.
func (j *Joiner) waitHoldDown(ctx context.Context, cluster *gossip.Cluster) error {
	for {
		v := j.router.View()
		until := cluster.DampedUntil()
		left := j.holdDownLeft(v, cluster)
		if left <= 0 {
			// The waiver is final. Otherwise servers that return together would see each other, and all go on standby.
			j.waived.Store(until.UnixNano())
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
	if cluster == nil || !j.confirmHoldDown(j.ctx, cluster) || j.holdDownLeft(j.router.View(), cluster) <= 0 {
		return
	}
	if !j.announcer.SetDamped(true) {
		return // another goroutine already runs the hold-down
	}
	for {
		if err := cluster.UpdateMeta(j.announcer.Fill); err != nil {
			return
		}
		if err := j.waitHoldDown(j.ctx, cluster); err != nil {
			return
		}
		j.announcer.SetDamped(false)
		if j.holdDownLeft(j.router.View(), cluster) <= 0 {
			break
		}
		j.announcer.SetDamped(true)
	}
	if err := cluster.UpdateMeta(j.announcer.Fill); err == nil {
		j.cfg.Log.Info().Msg("hold-down ended; this node owns keys again")
	}
}
