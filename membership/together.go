package membership

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/pause"
)

// listenTogether listens for a running cluster if this node has found only nodes that are joining
// themselves. They may be the seeds of that cluster, restarted at the same time. It returns as soon
// as some member has joined, or else once a beacon would have come.
func (d *discovery) listenTogether(ctx context.Context) {
	c := d.c
	if c.cfg.Join.Bootstrap || c.cfg.Join.FreePort || c.cfg.Planted.FoundAlone {
		return
	}
	defer c.join.listen(false)
	until := time.Now().Add(c.formerInterval() * 9 / 8)
	for waited := false; ; waited = true {
		members := c.roster.members()
		if i := slices.IndexFunc(members, func(m Member) bool { return m.State != StateJoining }); i >= 0 {
			if waited { // news of that one may have come before news of those that it has found
				c.pushPullNode(members[i])
			}
			return
		}
		if !time.Now().Before(until) {
			c.log.Info().Msg("no running cluster gave a sign: it begins one with the nodes that it has found")
			return
		}
		c.join.listen(true)
		d.followHints(ctx)
		if !pause.For(ctx, c.tune.gossipInterval/8) {
			return
		}
	}
}

// followHints joins the processes at the hints that are no members yet, and drops all hints.
func (d *discovery) followHints(ctx context.Context) {
	c := d.c
	for _, addr := range c.candidates.hints() {
		c.candidates.dropHint(addr)
		if _, member := c.roster.at(addr); member {
			continue
		}
		// Without known peers, this node has no past by which to tell its cluster from another.
		p, err := c.inspect(ctx, target{unverified: len(c.join.known) > 0}, addr)
		if err == nil && c.joinPeer(ctx, p) == nil {
			d.joinedBy(p)
		}
	}
}

// absentees are the addresses of seeds and known peers at which nobody has answered lately. They
// get beacons like former members: a node that starts there may have no way to find this one.
//
// Invariant: until has at most maxBeacons addresses.
type absentees struct {
	mu    sync.Mutex
	until map[netip.AddrPort]time.Time
}

// noteAbsence records whether anybody has answered at a seed or a known peer.
func (c *Cluster) noteAbsence(t target, err error) {
	a := &c.candidates.absent
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, addr := range t.addrs {
		delete(a.until, addr)
		if unanswered(err) && !errors.Is(err, ErrLedBack) && len(a.until) < maxBeacons {
			a.until[addr] = time.Now().Add(4 * c.tune.rejoin) // heal renews it
		}
	}
}

// absent returns the absentees that have not become members, in order.
func (c *Cluster) absent() []netip.AddrPort {
	a := &c.candidates.absent
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.until, func(addr netip.AddrPort, until time.Time) bool {
		_, member := c.roster.at(addr)
		return member || time.Now().After(until)
	})
	return slices.SortedFunc(maps.Keys(a.until), netip.AddrPort.Compare)
}
