package membership

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/pause"
)

// Limits on what candidates can make a node do.
const (
	candidateBacklog = 8 // candidates that wait to be checked; further ones are dropped, and come again
	maxHints         = 8 // addresses that a node tries while it looks for its cluster
	maxFormerProbes  = 8 // former members contacted in one round
	formerProbers    = 2 // members that look after the address of another, live or former
)

// strangerPeriod is the time between two log lines about one process that was not joined.
const strangerPeriod = time.Hour

// candidate is an address at which a process of this cluster may be. boot is the boot id of the
// process that answered there, or 0 if it is not known.
type candidate struct {
	addr netip.AddrPort
	boot uint64
}

// candidates collects addresses at which members of this node's cluster may be, although this node
// knows no member there, or a different process. The node checks such an address and trusts what it
// finds there no more than a seed: it asks for the identity, and joins. Any process can cause
// candidates. So each address is checked at most once per period, and one at a time.
//
// Invariant: addrs has at most maxHints addresses, each once.
type candidates struct {
	queue    chan candidate
	recent   throttle // by address
	disabled bool     // a planted fault

	strangers throttle // targets that were not joined, as another cluster may be there

	absent        absentees
	probingFormer atomic.Bool // former members are being contacted

	mu    sync.Mutex
	addrs []netip.AddrPort // for a node that is looking for its cluster to try
}

func (c *candidates) init(t *tuning, disabled bool) {
	c.queue, c.disabled = make(chan candidate, candidateBacklog), disabled
	c.recent.period, c.strangers.period = 4*t.probeInterval, strangerPeriod
}

// report queues a candidate, or drops it. It never blocks.
func (c *candidates) report(cand candidate, now time.Time) {
	if c.disabled || !validAdvertise(cand.addr) || !c.recent.allow(cand.addr.String(), now) {
		return
	}
	select {
	case c.queue <- cand:
	default:
	}
}

// hints returns the addresses to try. The caller owns the slice.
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

// dropHint removes an address at which no member was found after all.
func (c *candidates) dropHint(addr netip.AddrPort) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.addrs = slices.DeleteFunc(c.addrs, func(a netip.AddrPort) bool { return a == addr })
}

// AddCandidate makes the Cluster check an address at which the process with this boot id has
// answered as a member of this cluster. If gossip does not know the process, because it came back
// under its name and found nobody, this node brings it back into the cluster. AddCandidate never
// blocks, and each address is checked only once in a while.
func (c *Cluster) AddCandidate(addr netip.AddrPort, boot uint64) {
	if m, ok := c.roster.at(addr); boot != c.cfg.Meta.Boot && !(ok && m.Boot == boot) {
		c.candidates.report(candidate{addr, boot}, time.Now())
	}
}

// noteSender records the sender of a packet of this cluster, unless a member is known at the
// address. Only then does it check the packet, so packets of members cost next to nothing.
func (c *Cluster) noteSender(addr netip.AddrPort, packet []byte, now time.Time) {
	if addr == c.cfg.Advertise || c.hasLeft() {
		return
	}
	c.damping.heard(c.roster, c.cfg.Name, now)
	if _, ok := c.roster.at(addr); !ok && c.authentic(packet) {
		c.candidates.report(candidate{addr: addr}, now)
	}
}

// candidateLoop checks candidates, one after the other, and probes the addresses of former members.
func (c *Cluster) candidateLoop() {
	visit := time.NewTimer(c.formerInterval())
	defer visit.Stop()
	for {
		select {
		case cand := <-c.candidates.queue:
			c.checkCandidate(cand)
		case <-visit.C:
			c.probeFormer()
			visit.Reset(c.formerInterval())
		case <-c.ctx.Done():
			return
		}
	}
}

// checkCandidate looks for a process of this cluster at a candidate. A node that never had other
// members leaves that to the discovery loop. Other nodes wait first, because most unknown processes
// have just joined, and gossip will announce them.
func (c *Cluster) checkCandidate(cand candidate) {
	if !c.Joined() || !c.roster.hadOthers(c.cfg.Name) {
		c.candidates.addHint(cand.addr)
		c.join.poke()
		return
	}
	if !pause.For(c.ctx, c.tune.probeInterval) {
		return
	}
	if m, live := c.roster.at(cand.addr); !live || cand.boot != 0 && m.Boot != cand.boot {
		c.reconnect(target{name: cand.addr.String(), addrs: []netip.AddrPort{cand.addr}, unverified: true})
	}
}

// reconnect looks at the addresses of targets for processes of this cluster that gossip does not
// know, and brings them back into it. It returns the errors by target.
func (c *Cluster) reconnect(targets ...target) []error {
	errs := make([]error, len(targets))
	if c.hasLeft() {
		return errs
	}
	ctx, cancel := context.WithTimeout(c.ctx, 2*c.tune.contact)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	results := c.probeAll(ctx, targets, &wg)
	for range targets {
		out := <-results
		errs[out.index] = out.err
		id := out.peer.id
		if errors.Is(out.err, ErrStranger) {
			c.logStranger(targets[out.index], out.err)
		}
		if m, ok := c.roster.get(id.Name); out.err != nil || ok && m.Boot == id.Boot || c.roster.hasLeft(id) {
			continue
		}
		if err := c.joinPeer(ctx, out.peer); err != nil {
			c.log.Debug().Str("peer", id.Name).Stringer("addr", out.peer.addr).Err(err).Msg("a process of this cluster could not be led back")
			errs[out.index] = err
			continue
		}
		c.log.Info().Str("peer", id.Name).Stringer("addr", out.peer.addr).Msg("found a process of this cluster that was not a member here, and joined it")
	}
	return errs
}

// formerWindow is how long after a member's end others ask at its address whether it has been
// restarted.
const formerWindow = 5 * time.Minute

// maxBeacons is how many members are sent a packet at once.
const maxBeacons = 64

// formerInterval is the time between two calls of probeFormer.
func (c *Cluster) formerInterval() time.Duration { return 2 * c.tune.probeInterval }

// probeFormer looks for restarted members at the addresses of members that are gone. A member that
// is restarted without seeds and known peers cannot find the cluster itself. For each former
// member, the two live members that follow it in the order of names do this.
//
// As long as the member is remembered, they send packets to its address, unless another cluster
// answers there. A node that hears one while it listens for its cluster joins by itself. For a
// while, and where packets do not get through, they also ask the address by a stream. That takes
// long at an address that silently drops everything.
//
// Live members get the packets too. Nobody notices a restart that happens at once, and gossip's
// probes are random, so the new process might get none while it listens.
func (c *Cluster) probeFormer() {
	if !c.Joined() || c.candidates.disabled || c.hasLeft() || c.cfg.Planted.HealRarely || c.cfg.Planted.HealOne {
		return
	}
	c.probeAbsent()
	former := c.roster.former(c.cfg.Name)
	foreign := func(m Member) bool { return c.candidates.strangers.recently(m.Addr.String(), time.Now()) }
	c.sendBeacons(append(c.roster.before(c.cfg.Name), slices.DeleteFunc(slices.Clone(former), foreign)...))
	if !c.updates.packetLoss.any(c.roster) {
		former = slices.DeleteFunc(former, func(m Member) bool { return time.Since(m.Since) > formerWindow })
	}
	if len(former) == 0 || !c.candidates.probingFormer.CompareAndSwap(false, true) {
		return
	}
	former = former[:min(len(former), maxFormerProbes)]
	c.tasks.Go(func() {
		defer c.candidates.probingFormer.Store(false)
		targets := make([]target, len(former))
		for i, m := range former {
			targets[i] = formerTarget(m)
		}
		for i, err := range c.reconnect(targets...) {
			if errors.Is(err, ErrClusterMismatch) {
				c.roster.forget(former[i].Name) // another process has its address now
			}
		}
	})
}

// formerTarget returns the target for the address of a member, where any process may be by now.
func formerTarget(m Member) target {
	return target{name: m.Addr.String(), addrs: []netip.AddrPort{m.Addr}, unverified: true, memberName: m.Name}
}

// sendBeacons sends an empty message to the addresses of members.
func (c *Cluster) sendBeacons(members []Member) {
	if len(members) == 0 {
		return
	}
	packet, err := c.sealPacket([]byte{userMessage})
	if err != nil {
		return // gossip does not work either, and logs it
	}
	for _, m := range members[:min(len(members), maxBeacons)] {
		_, _ = c.gossip.Load().WriteTo(packet, m.Addr.String()) // it is sent again
	}
}

// hadOthers reports whether there is, or was, any member other than self.
func (r *roster) hadOthers(self string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, ok := r.live[self]; len(r.live) > 1 || len(r.live) == 1 && !ok {
		return true
	}
	return len(r.past) > 0
}

// hasLeft reports whether this very process was a member and has left, or was draining when it
// ended. It still answers for a while.
func (r *roster) hasLeft(id Identity) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	p, ok := r.past[id.Name]
	return ok && p.Boot == id.Boot && (p.Health == HealthLeft || p.State == StateDraining)
}

// former returns the members that are gone and whose addresses self is to probe, the latest first.
func (r *roster) former(self string) []Member {
	r.mu.Lock()
	defer r.mu.Unlock()
	var former []Member
	for name, p := range r.past {
		if r.addrOf[p.Addr] == nil && r.followsLocked(self, name) {
			former = append(former, p.Member)
		}
	}
	slices.SortFunc(former, func(a, b Member) int {
		return cmp.Or(b.Since.Compare(a.Since), cmp.Compare(a.Name, b.Name))
	})
	return former
}

// before returns up to formerProbers live members that precede self in the circular order of names.
func (r *roster) before(self string) []Member {
	r.mu.Lock()
	defer r.mu.Unlock()
	at, _ := r.findLocked(self)
	var members []Member
	for i, n := 1, len(r.sorted); i <= min(formerProbers, n-1); i++ {
		members = append(members, *r.sorted[(at-i+n)%n])
	}
	return members
}

// followsLocked reports whether self is one of the first live members after name, in the circular
// order of names. The caller holds mu.
func (r *roster) followsLocked(self, name string) bool {
	at := sort.Search(len(r.sorted), func(i int) bool { return r.sorted[i].Name > name })
	for i := range min(formerProbers, len(r.sorted)) {
		if r.sorted[(at+i)%len(r.sorted)].Name == self {
			return true
		}
	}
	return false
}
