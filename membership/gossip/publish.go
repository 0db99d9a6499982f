package gossip

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/membership/member"
)

// Changes arrive in bursts, so a snapshot is published after publishQuiet without a change, or
// after publishMaxDelay at the latest. The cost of a snapshot and of its routing table grows with
// the member count. Above publishScaleFrom members both delays grow in proportion, which bounds the
// CPU share that a mass join takes. At 1,000 members they are 100 and 500 ms, while gossip itself
// takes seconds.
const (
	publishQuiet     = 5 * time.Millisecond
	publishMaxDelay  = 25 * time.Millisecond
	publishScaleFrom = 50
)

// publishDelays returns the quiet period and the maximum delay for a cluster of this size.
func publishDelays(members int) (quiet, limit time.Duration) {
	scale := max(1, float64(members)/publishScaleFrom)
	return time.Duration(float64(publishQuiet) * scale), time.Duration(float64(publishMaxDelay) * scale)
}

// publisher holds the latest snapshot and the channels that wake publishLoop.
type publisher struct {
	snap    atomic.Pointer[member.Snapshot]
	changes chan struct{} // signaled when the roster changes
	flushes chan chan<- struct{}
}

// Snapshot returns the latest view of the live members. It is never nil and costs one atomic load.
// It is shared, so the caller must not modify it.
func (c *Cluster) Snapshot() *member.Snapshot { return c.publish.snap.Load() }

// Sync blocks until Snapshot reflects every change that this node has received so far. OnChange may
// not have been called for it yet. It fails with ErrNotRunning after Stop, or the error of ctx.
func (c *Cluster) Sync(ctx context.Context) error {
	done := make(chan struct{})
	select {
	case c.publish.flushes <- done:
	case <-ctx.Done():
		return ctx.Err()
	case <-c.ctx.Done():
		return ErrNotRunning
	}
	select {
	case <-done:
		return nil
	case <-c.ctx.Done():
		return ErrNotRunning
	}
}

func (c *Cluster) publishLoop() {
	for {
		var waiting chan<- struct{}
		select {
		case <-c.publish.changes:
			waiting = c.coalesce()
		case waiting = <-c.publish.flushes:
		case <-c.ctx.Done():
			return
		}
		snap := c.publishSnapshot()
		if waiting != nil {
			close(waiting)
		}
		if snap != nil && c.cfg.Events.OnChange != nil {
			c.cfg.Events.OnChange(snap)
		}
	}
}

// coalesce waits until a burst of changes is over. If Sync is called meanwhile, it returns early
// with the channel that Sync waits on.
func (c *Cluster) coalesce() chan<- struct{} {
	pause, longest := publishDelays(len(c.publish.snap.Load().Members))
	quiet := time.NewTimer(pause)
	limit := time.NewTimer(longest)
	defer quiet.Stop()
	defer limit.Stop()
	for {
		select {
		case <-c.publish.changes:
			quiet.Reset(pause)
		case w := <-c.publish.flushes:
			return w
		case <-quiet.C:
			return nil
		case <-limit.C:
			return nil
		case <-c.ctx.Done():
			return nil
		}
	}
}

// publishSnapshot publishes the roster if it differs from the last snapshot. It returns the new
// snapshot, or nil.
func (c *Cluster) publishSnapshot() *member.Snapshot {
	old := c.publish.snap.Load()
	members, digest := c.roster.Snapshot()
	if old.Version > 0 && slices.Equal(old.Members, members) {
		return nil
	}
	snap := &member.Snapshot{Version: old.Version + 1, Self: c.cfg.Name, Members: members, Digest: digest}
	c.publish.snap.Store(snap)
	return snap
}
