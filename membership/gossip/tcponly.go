package gossip

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/membership/internal/roster"
	"github.com/meshnode/meshnode/membership/member"
)

const (
	maxRecheckPings = 4 // concurrent pings that check whether UDP works again
	reportAfter     = 3 // consecutive failed checks before blocked UDP is logged
	reportEvery     = time.Minute
)

// pingMember pings a member by UDP. If it does not answer, pingMember records it as TCP-only and
// returns false. For a process that is no longer a live member, it returns true without a ping.
func (c *Cluster) pingMember(name string, boot uint64) bool {
	m, ok := c.roster.Get(name)
	if !ok || m.Boot != boot || c.pingTwice(m) {
		return true
	}
	if c.ctx.Err() == nil {
		c.addTCPOnly(name)
	}
	return false
}

// pingTwice reports whether m answers one of two pings, or the Cluster is not running.
func (c *Cluster) pingTwice(m member.Info) bool {
	if !c.running() {
		return true
	}
	for range 2 {
		if c.list.Ping(m.Name, m.Addr) == nil {
			c.updates.tcpOnly.clear(m.Name)
			return true
		}
	}
	return false
}

// Ping reports whether a live member answers one UDP ping within the probe timeout, 0.5 s for LAN.
func (c *Cluster) Ping(name string) bool {
	m, live := c.roster.Get(name)
	return live && c.running() && c.list.Ping(m.Name, m.Addr) == nil
}

// Measure pings a live member, and reports an answer to Events.OnAck. It blocks for at most the probe timeout.
func (c *Cluster) Measure(name string) {
	if m, live := c.roster.Get(name); live && c.running() {
		c.list.Measure(m.Name, m.Addr)
	}
}

// LacksUDP reports whether a process is known to answer by TCP, but not by UDP.
func (c *Cluster) LacksUDP(process member.Identity) bool {
	return c.updates.tcpOnly.has(process.Name, process.Boot)
}

func (c *Cluster) udpBlocked() bool { return len(c.updates.tcpOnly.members(c.roster)) > 0 }

// addTCPOnly records that a live member is reachable only by TCP.
func (c *Cluster) addTCPOnly(name string) {
	m, ok := c.roster.Get(name)
	if ok && c.updates.tcpOnly.add(name, m.Boot) {
		c.updates.add(udpBlockedFound)
	}
}

// recheckTCPOnly pings the TCP-only members in small batches. At the first one that still does
// not answer, it starts a push/pull with it and stops. It reports whether any TCP-only members
// remain.
func (c *Cluster) recheckTCPOnly(report *tcpOnlyReport, rnd *rand.Rand) bool {
	blocked := c.updates.tcpOnly.members(c.roster)
	rnd.Shuffle(len(blocked), func(i, j int) { blocked[i], blocked[j] = blocked[j], blocked[i] })
	for len(blocked) > 0 && !c.hasLeft() {
		group := blocked[:min(len(blocked), maxRecheckPings)]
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
	left := c.updates.tcpOnly.members(c.roster)
	c.logTCPOnly(report, left)
	return len(left) > 0
}

type tcpOnlyReport struct {
	checks int       // consecutive checks that found TCP-only members
	at     time.Time // when the last warning was logged; zero if UDP has recovered since
}

// logTCPOnly warns once per reportEvery while UDP is blocked, and logs once when it recovers.
// Brief losses are not logged.
func (c *Cluster) logTCPOnly(report *tcpOnlyReport, blocked []member.Info) {
	now := time.Now()
	switch {
	case len(blocked) == 0:
		if !report.at.IsZero() {
			c.log.Info().Msg("all members are reachable by UDP again")
		}
		*report = tcpOnlyReport{}
		return
	case report.checks < reportAfter-1:
		report.checks++
		return
	case !report.at.IsZero() && now.Sub(report.at) < reportEvery:
		return
	}
	report.at = now
	slices.SortFunc(blocked, func(a, b member.Info) int { return a.Since.Compare(b.Since) })
	names := make([]string, 0, 5)
	for _, m := range blocked[:min(len(blocked), cap(names))] {
		names = append(names, m.Name)
	}
	c.log.Warn().Int("members", len(blocked)).Int("of", c.roster.Others(c.cfg.Name)).Strs("first", names).
		Msg("members are reachable by TCP but not UDP; joins, leaves and crashes are detected later; " +
			"open the port for UDP too")
}

// tcpOnly is the set of members that answer by TCP but not by UDP.
type tcpOnly struct {
	mu   sync.Mutex
	lost map[string]uint64 // boot ids by name
}

// add adds a member, and reports whether it is new.
func (p *tcpOnly) add(name string, boot uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if old, ok := p.lost[name]; ok && old == boot {
		return false
	}
	if p.lost == nil {
		p.lost = map[string]uint64{}
	}
	p.lost[name] = boot
	return true
}

func (p *tcpOnly) clear(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.lost, name)
}

// members returns the entries that are live, sorted by name, and removes the others.
func (p *tcpOnly) members(r *roster.Roster) []member.Info {
	p.mu.Lock()
	defer p.mu.Unlock()
	var live []member.Info
	for name, boot := range p.lost {
		m, ok := r.Get(name)
		if !ok || m.Boot != boot {
			delete(p.lost, name)
			continue
		}
		live = append(live, m)
	}
	sortMembers(live)
	return live
}

func (p *tcpOnly) has(name string, boot uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	lost, ok := p.lost[name]
	return ok && lost == boot
}
