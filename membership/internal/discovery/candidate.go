package discovery

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/membership/internal/endpoint"
	"github.com/meshnode/meshnode/membership/internal/throttle"
)

// Limits on the work that unknown senders can cause.
const (
	candidateBacklog = 8 // queued candidates; excess ones are dropped and recur with the next packet
	maxHints         = 8 // candidates kept for the next join round
	maxWatchProbes   = 8 // departed members, and absent peers, contacted per watch interval
)

// foreignLogPeriod is the minimum time between warnings about one foreign process.
const foreignLogPeriod = time.Hour

// candidate is an address at which a process of this cluster may be. boot is the boot id of the
// process that answered there, or 0 if it is not known.
type candidate struct {
	addr netip.AddrPort
	boot uint64
}

// candidates collects addresses at which there seems to be a process of this cluster that the
// roster lacks. Each is verified like a seed before it is joined. Any host can create candidates,
// so they are checked one at a time and rate-limited per address. A hint is a candidate that is
// kept for the next join round, because this node has not joined or never had other members.
//
// Invariant: addrs has at most maxHints addresses, without duplicates.
type candidates struct {
	queue  chan candidate
	recent throttle.Throttle // by address

	foreignLog throttle.Throttle // by target name; see logForeign

	absent          absentPeers
	probingDeparted atomic.Bool // departed members are being contacted

	mu    sync.Mutex
	addrs []netip.AddrPort // the hints
}

func (c *candidates) hints() []netip.AddrPort {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.addrs)
}

func (c *candidates) addHint(addr netip.AddrPort) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.addrs) < maxHints && !slices.Contains(c.addrs, addr) {
		c.addrs = append(c.addrs, addr)
	}
}

func (c *candidates) dropHint(addr netip.AddrPort) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.addrs = slices.DeleteFunc(c.addrs, func(a netip.AddrPort) bool { return a == addr })
}

// AddCandidate queues addr for a check, unless the process with this boot id (0 if unknown) is this
// node or the known member there. It never blocks: it drops recently queued addresses and overflow.
func (c *Controller) AddCandidate(addr netip.AddrPort, boot uint64) {
	if m, ok := c.roster.At(addr); boot == c.cfg.Meta.Boot || ok && m.Boot == boot {
		return
	}
	if !endpoint.ValidAddr(addr) || !c.candidates.recent.Allow(addr.String(), time.Now()) {
		return
	}
	select {
	case c.candidates.queue <- candidate{addr, boot}:
	default:
	}
}

// candidateLoop checks candidates one at a time, and periodically calls watchRestarts.
func (c *Controller) candidateLoop() {
	visit := time.NewTimer(c.watchInterval())
	defer visit.Stop()
	for {
		select {
		case cand := <-c.candidates.queue:
			c.checkCandidate(cand)
		case <-visit.C:
			c.watchRestarts()
			visit.Reset(c.watchInterval())
		case <-c.ctx.Done():
			return
		}
	}
}

// checkCandidate joins the process at a candidate address. A node that has not joined, or never had
// other members, keeps it as a hint for discoveryLoop instead. Other nodes wait one probe interval
// first, because most unknown senders have just joined and gossip will announce them.
func (c *Controller) checkCandidate(cand candidate) {
	if !c.Joined() || !c.roster.HadOthers(c.cfg.Name) {
		c.candidates.addHint(cand.addr)
		pause.Wake(c.join.wake)
		return
	}
	if !pause.Sleep(c.ctx, c.tune.ProbeInterval) {
		return
	}
	if m, live := c.roster.At(cand.addr); !live || cand.boot != 0 && m.Boot != cand.boot {
		c.reconnect(target{name: cand.addr.String(), addr: cand.addr, unverified: true})
	}
}

// reconnect probes the targets and joins the processes of this cluster that are not in the roster.
// It returns one error, possibly nil, per target.
func (c *Controller) reconnect(targets ...target) []error {
	errs := make([]error, len(targets))
	if c.hooks.HasLeft() {
		return errs
	}
	ctx, cancel := context.WithTimeout(c.ctx, 2*c.tune.ContactTimeout)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	results := c.probeAll(ctx, targets, &wg)
	for range targets {
		out := <-results
		errs[out.index] = out.err
		id := out.peer.id
		if errors.Is(out.err, ErrForeignCluster) {
			c.logForeign(targets[out.index], out.err)
		}
		if m, ok := c.roster.Get(id.Name); out.err != nil || ok && m.Boot == id.Boot || c.roster.HasLeft(id) {
			continue
		}
		if err := c.joinPeer(ctx, out.peer); err != nil {
			c.log.Debug().Str("peer", id.Name).Stringer("addr", out.peer.addr).Err(err).Msg("failed to join a process of this cluster")
			errs[out.index] = err
			continue
		}
		c.log.Info().Str("peer", id.Name).Stringer("addr", out.peer.addr).Msg("joined a process of this cluster that was missing from the member list")
	}
	return errs
}
