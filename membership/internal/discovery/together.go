package membership

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/pause"
)

// listenTogether listens for a running cluster if this node has found only nodes that are joining
// themselves. They may be the seeds of that cluster, restarted at the same time. It returns as soon
// as some member has joined, or else once a running cluster would have asked here.
func (d *discovery) listenTogether(ctx context.Context) {
	c := d.c
	if c.cfg.Join.Bootstrap && len(c.join.known) == 0 || c.cfg.Join.FreePort || c.cfg.Planted.FoundAlone {
		return
	}
	c.join.note(nil)
	defer c.join.listen(false)
	until := time.Now().Add(c.formerInterval() * 9 / 8)
	for waited, caughtUp := false, false; ; waited = true {
		members := c.roster.members()
		if i := slices.IndexFunc(members, func(m Member) bool { return m.State != StateJoining }); i >= 0 {
			if waited { // news of that one may have come before news of those that it has found
				c.pushPullNode(members[i])
			}
			return
		}
		if caughtUp {
			c.log.Info().Msg("no running cluster gave a sign: it begins one with the nodes that it has found")
			return
		}
		if caughtUp = !time.Now().Before(until); caughtUp {
			c.catchUp()
			until = time.Now()
		}
		c.join.listen(true)
		d.followHints(ctx, until.Add(c.tune.probeTimeout))
		if !pause.For(ctx, c.tune.gossipInterval/8) {
			return
		}
	}
}

// catchUp returns when the packets that have arrived so far have become hints. A process that was
// frozen while it listened has not read them, although the time is up. Packets are read in order,
// so catchUp waits for one that this node sends to itself.
func (c *Cluster) catchUp() {
	c.Ping(c.cfg.Name)
	pause.For(c.ctx, c.tune.gossipInterval/8) // for candidateLoop
}

// followHints joins the processes at the hints that are no members yet, and drops all hints.
func (d *discovery) followHints(ctx context.Context, due time.Time) {
	c := d.c
	ctx, cancel := context.WithDeadline(ctx, due)
	defer cancel()
	for _, addr := range c.candidates.hints() {
		c.candidates.dropHint(addr)
		if _, member := c.roster.at(addr); member {
			continue
		}
		p, err := c.inspect(ctx, target{unverified: true}, addr)
		if err == nil && c.joinPeer(ctx, p) == nil {
			d.joinedBy(p)
		}
	}
}

// absentees are seeds and known peers at which nobody has answered lately. They are asked as often
// as former members: a node that starts there may have no way to find this one, and listens only
// for a short time.
//
// Invariant: list has at most maxFormerProbes targets, each once.
type absentees struct {
	mu   sync.Mutex
	list []absentee
}

type absentee struct {
	target
	until time.Time // heal renews it as long as the target is a seed or a known peer
}

// noteAbsence records whether anybody has answered at a seed or a known peer.
func (c *Cluster) noteAbsence(t target, err error) {
	a := &c.candidates.absent
	a.mu.Lock()
	defer a.mu.Unlock()
	a.list = slices.DeleteFunc(a.list, func(one absentee) bool { return slices.Equal(one.addrs, t.addrs) })
	if unanswered(err) && !errors.Is(err, ErrLedBack) && len(a.list) < maxFormerProbes {
		a.list = append(a.list, absentee{t, time.Now().Add(4 * c.tune.rejoin)})
	}
}

// probeAbsent brings processes that have started at absentees into the cluster. It does not wait
// for that. A large cluster leaves it to heal, which its many members run often enough.
func (c *Cluster) probeAbsent() {
	a := &c.candidates.absent
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.list) == 0 || c.roster.others(c.cfg.Name) >= largeCluster {
		return
	}
	live := c.roster.addrs()
	a.list = slices.DeleteFunc(a.list, func(one absentee) bool { return livesAtOneOf(live, one.addrs) || time.Now().After(one.until) })
	for _, one := range a.list {
		c.tasks.Go(func() { c.reconnect(one.target) })
	}
}
