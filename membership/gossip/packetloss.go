package membership

import (
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"
)

const (
	maxLossPings = 4 // members asked at once whether packets get through again
	reportAfter  = 3 // failed checks in a row before lost packets are logged
	reportEvery  = time.Minute
)

// pingMember pings a member by UDP, records whether it answered, and reports that. A member that is
// no longer there counts as reached.
func (c *Cluster) pingMember(name string, boot uint64) bool {
	m, ok := c.roster.get(name)
	if !ok || m.Boot != boot || c.pingTwice(m) {
		return true
	}
	if c.ctx.Err() == nil {
		c.addPacketLoss(name)
	}
	return false
}

// pingTwice reports whether a member answers one of two pings, as one packet may get lost.
func (c *Cluster) pingTwice(m Member) bool {
	_, list, err := c.running()
	if err != nil {
		return true
	}
	for range 2 {
		if _, err = list.Ping(m.Name, net.UDPAddrFromAddrPort(m.Addr)); err == nil {
			c.updates.packetLoss.clear(m.Name)
			return true
		}
	}
	return false
}

// Ping reports whether a live member answers one UDP packet from this node. It waits for as long as
// a probe does: 0.5 s with LAN.
func (c *Cluster) Ping(name string) bool {
	m, live := c.roster.get(name)
	_, list, err := c.running()
	if !live || err != nil {
		return false
	}
	_, err = list.Ping(m.Name, net.UDPAddrFromAddrPort(m.Addr))
	return err == nil
}

// addPacketLoss records that packets to a live member do not get through.
func (c *Cluster) addPacketLoss(name string) {
	m, ok := c.roster.get(name)
	if ok && c.updates.packetLoss.add(name, m.Boot, time.Now()) {
		c.updates.add(packetsBlocked)
	}
}

// recheckPacketLoss pings members again that packets did not reach, a few at a time. It starts a
// push/pull with the first one that they still do not reach, and stops there. It reports whether
// there are any such members left.
func (c *Cluster) recheckPacketLoss(report *lossReport, rnd *rand.Rand) bool {
	blocked := c.updates.packetLoss.members(c.roster)
	rnd.Shuffle(len(blocked), func(i, j int) { blocked[i], blocked[j] = blocked[j], blocked[i] })
	for len(blocked) > 0 && !c.hasLeft() {
		group := blocked[:min(len(blocked), maxLossPings)]
		blocked = blocked[len(group):]
		reached := make([]bool, len(group))
		var wg sync.WaitGroup
		for i, m := range group {
			wg.Go(func() { reached[i] = c.pingMember(m.Name, m.Boot) })
		}
		wg.Wait()
		if i := slices.Index(reached, false); i >= 0 {
			c.tasks.Go(func() { c.pushPullNode(group[i]) })
			break
		}
	}
	left := c.updates.packetLoss.members(c.roster)
	c.logPacketLoss(report, left)
	return len(left) > 0
}

// lossReport is what was logged about packets that do not get through.
type lossReport struct {
	checks int       // checks in a row that found any
	at     time.Time // when the last warning was logged; zero: none, or it was revoked
}

// logPacketLoss logs now and then that packets do not get through, and once that they do again. It
// does not log a few lost packets.
func (c *Cluster) logPacketLoss(report *lossReport, blocked []Member) {
	now := time.Now()
	switch {
	case len(blocked) == 0:
		if !report.at.IsZero() {
			c.log.Info().Msg("UDP packets to all members get through again")
		}
		*report = lossReport{}
		return
	case report.checks < reportAfter-1:
		report.checks++
		return
	case !report.at.IsZero() && now.Sub(report.at) < reportEvery:
		return
	}
	report.at = now
	slices.SortFunc(blocked, func(a, b Member) int { return a.Since.Compare(b.Since) })
	names := make([]string, 0, 5)
	for _, m := range blocked[:min(len(blocked), cap(names))] {
		names = append(names, m.Name)
	}
	c.log.Warn().Int("members", len(blocked)).Int("of", c.roster.others(c.cfg.Name)).Strs("first", names).
		Msg("UDP packets to members do not get through and TCP does: joins, leaves and crashes are noticed later; " +
			"open the port for UDP too")
}

// packetLoss holds the members that answer by TCP but that packets do not reach.
type packetLoss struct {
	mu   sync.Mutex
	lost map[string]packetsLost
}

type packetsLost struct {
	boot  uint64
	since time.Time
}

// add adds a member, and reports whether it is new.
func (p *packetLoss) add(name string, boot uint64, now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if old, ok := p.lost[name]; ok && old.boot == boot {
		return false
	}
	if p.lost == nil {
		p.lost = map[string]packetsLost{}
	}
	p.lost[name] = packetsLost{boot, now}
	return true
}

func (p *packetLoss) clear(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.lost, name)
}

// members returns the entries that are live, sorted by name, and removes the others.
func (p *packetLoss) members(r *roster) []Member {
	p.mu.Lock()
	defer p.mu.Unlock()
	var live []Member
	for name, lost := range p.lost {
		m, ok := r.get(name)
		if !ok || m.Boot != lost.boot {
			delete(p.lost, name)
			continue
		}
		live = append(live, m)
	}
	sortMembers(live)
	return live
}

func (p *packetLoss) any(r *roster) bool { return len(p.members(r)) > 0 }

// has reports whether packets do not reach this process.
func (p *packetLoss) has(name string, boot uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	lost, ok := p.lost[name]
	return ok && lost.boot == boot
}
