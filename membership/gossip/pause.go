package gossip

import (
	"math/rand/v2"
	"sync/atomic"
	"time"
)

// pauseCheckMembers is how many members are asked, after a pause, whether they still list this
// node.
const pauseCheckMembers = 5

// pauseLoop detects that this process was suspended, for example by SIGSTOP or system sleep. If the
// pause outlasted a suspicion, the process may have been declared dead and replaced. No member
// would notify it, because messages for its name go to the successor, so it has to ask.
func (c *Cluster) pauseLoop() {
	ticker := time.NewTicker(c.tune.ProbeInterval / 2)
	defer ticker.Stop()
	random := c.random(forPauses)
	last := time.Now()
	for {
		c.renewAwake(last)
		select {
		case <-ticker.C:
		case <-c.ctx.Done():
			return
		}
		now := time.Now()
		if c.Paused(now) {
			c.afterPause(max(now.Sub(last), now.Round(0).Sub(last.Round(0))), random)
			now = time.Now()
		}
		last = now
	}
}

// renewAwake records that this process was running, and a member, at the given time.
func (c *Cluster) renewAwake(at time.Time) { c.awakeUntil.Store(new(at.Add(c.tune.MaxPause()))) }

// Paused reports whether this process has resumed from a long pause and has not yet confirmed that
// it is still a member. Requests queued during the pause may be read before Events.OnPaused is
// called, so check Paused for each of them. now must be a recent time.Now, such as the time the
// request was read. Paused takes no lock.
func (c *Cluster) Paused(now time.Time) bool {
	until := c.awakeUntil.Load()
	// Check the wall clock too, because the monotonic clock stops during system sleep.
	return until != nil && (now.After(*until) || now.UnixNano() > until.UnixNano())
}

// afterPause asks members whether they still list this process as live, and fails the node if it
// was replaced. It calls Events.OnPaused before asking, and again if the node may resume. It does
// nothing if the node is alone, joining or has left. gap is the length of the pause.
func (c *Cluster) afterPause(gap time.Duration, random *rand.Rand) {
	others := c.roster.Sample(random, pauseCheckMembers, c.cfg.Name)
	if len(others) == 0 || !c.Joined() || c.hasLeft() {
		return
	}
	c.log.Warn().Int64("paused_ms", gap.Milliseconds()).Msg("process was paused; checking whether it is still a member")
	if c.cfg.Events.OnPaused != nil {
		c.cfg.Events.OnPaused(true)
	}
	if c.discovery.Replaced(others) {
		return // the node stays paused until it stops
	}
	c.renewAwake(time.Now())
	if c.cfg.Events.OnPaused != nil {
		c.cfg.Events.OnPaused(false)
	}
}

// reportReconnect calls Events.OnReconnect if a refutation or an announcement follows a long silence.
func (c *Cluster) reportReconnect() {
	if c.silence.take(time.Now(), c.tune.MaxPause()) && c.cfg.Events.OnReconnect != nil {
		c.cfg.Events.OnReconnect()
	}
}

// silence notices that this node has heard no member for some time, because it was paused or cut off. It is safe for concurrent use.
type silence struct {
	heardAt  atomic.Int64 // in Unix nanoseconds, because the monotonic clock stops during system sleep
	hasEnded atomic.Bool  // a long silence has ended since the last take
}

// hear records a member's packet.
func (s *silence) hear(now time.Time, limit time.Duration) {
	if last := s.heardAt.Swap(now.UnixNano()); last != 0 && now.Sub(time.Unix(0, last)) > limit {
		s.hasEnded.Store(true)
	}
}

// take reports whether a silence longer than limit has ended since the last take, or still lasts.
func (s *silence) take(now time.Time, limit time.Duration) bool {
	return s.hasEnded.Swap(false) || now.Sub(time.Unix(0, s.heardAt.Load())) > limit
}
