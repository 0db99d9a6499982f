package sim

import (
	"errors"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/meshnode/meshnode/internal/simulation/simnet"
)

// hostPort returns the address and port that a node at addr listens on.
func hostPort(addr netip.Addr) string {
	return netip.AddrPortFrom(addr, meshPort).String()
}

// Partition splits the network into groups of nodes that cannot reach each other. Nodes that are in
// no group, and clients, belong to the first group. Earlier partitions stay in effect. Heal ends
// all of them.
func (c *Cluster) Partition(groups ...[]int) {
	side := func(h *simnet.Host) int {
		for k, g := range groups {
			for _, i := range g {
				if c.Member(i).host == h {
					return k
				}
			}
		}
		return 0
	}
	sides := map[*simnet.Host]int{}
	for _, h := range c.net.Hosts() {
		sides[h] = side(h)
	}
	c.cut(func(from, to *simnet.Host) bool { return sides[from] != sides[to] })
}

// Isolate cuts a node off from all others until Heal is called.
func (c *Cluster) Isolate(i int) {
	h := c.Member(i).host
	c.cut(func(from, to *simnet.Host) bool { return (from == h) != (to == h) })
}

func (c *Cluster) cut(match func(from, to *simnet.Host) bool) {
	id := c.net.AddRule(simnet.Rule{Match: match, Apply: func(l *simnet.Link) { l.Cut = true }})
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cuts = append(c.cuts, id)
}

// Heal ends all partitions. It does not undo changes made with Link and OneWay.
func (c *Cluster) Heal() {
	c.mu.Lock()
	cuts := c.cuts
	c.cuts = nil
	c.mu.Unlock()
	for _, id := range cuts {
		c.net.RemoveRule(id)
	}
}

// Rule is a change of links that can be undone.
type Rule struct {
	cluster *Cluster
	id      simnet.RuleID
}

// Remove undoes the change.
func (r Rule) Remove() { r.cluster.net.RemoveRule(r.id) }

// Change changes the links from some nodes to others, in this direction only, until the Rule is
// removed. A nil slice stands for all hosts, including clients.
func (c *Cluster) Change(from, to []int, apply func(*Link)) Rule {
	match := func(set []int) func(*simnet.Host) bool {
		if set == nil {
			return func(*simnet.Host) bool { return true }
		}
		hosts := make(map[*simnet.Host]bool, len(set))
		for _, i := range set {
			hosts[c.Member(i).host] = true
		}
		return func(h *simnet.Host) bool { return hosts[h] }
	}
	a, b := match(from), match(to)
	id := c.net.AddRule(simnet.Rule{
		Match: func(x, y *simnet.Host) bool { return x != y && a(x) && b(y) },
		Apply: func(l *simnet.Link) {
			link := linkOf(l)
			apply(&link)
			*l = link.net()
		},
	})
	return Rule{c, id}
}

// LinkControl changes the links between two nodes. Its methods return the LinkControl itself, so
// that calls can be chained.
type LinkControl struct {
	c     *Cluster
	pairs [][2]int
}

// Link returns the control of both directions between two nodes.
func (c *Cluster) Link(a, b int) *LinkControl { return &LinkControl{c, [][2]int{{a, b}, {b, a}}} }

// OneWay returns the control of the link from one node to another, in this direction only.
func (c *Cluster) OneWay(from, to int) *LinkControl { return &LinkControl{c, [][2]int{{from, to}}} }

// Set applies a function to the links. Earlier changes stay in effect.
func (l *LinkControl) Set(apply func(*Link)) *LinkControl {
	for _, p := range l.pairs {
		l.c.Change(p[:1], p[1:], apply)
	}
	return l
}

// Loss sets the probability, from 0 to 1, that a packet is lost.
func (l *LinkControl) Loss(p float64) *LinkControl { return l.Set(func(s *Link) { s.Loss = p }) }

// Duplicate sets the probability, from 0 to 1, that a packet arrives twice.
func (l *LinkControl) Duplicate(p float64) *LinkControl {
	return l.Set(func(s *Link) { s.Duplicate = p })
}

// Reorder sets the probability, from 0 to 1, that a packet is delayed by up to jitter.
func (l *LinkControl) Reorder(p float64, jitter time.Duration) *LinkControl {
	return l.Set(func(s *Link) { s.Reorder, s.Jitter = p, jitter })
}

// Latency sets the delay.
func (l *LinkControl) Latency(d Dist) *LinkControl { return l.Set(func(s *Link) { s.Latency = d }) }

// Bandwidth limits the bytes per second. 0 means no limit.
func (l *LinkControl) Bandwidth(bytes int64) *LinkControl {
	return l.Set(func(s *Link) { s.Bandwidth = bytes })
}

// Cut blocks all traffic.
func (l *LinkControl) Cut() *LinkControl { return l.Set(func(s *Link) { s.Cut = true }) }

// Restore resets the links to Config.Link, whatever was changed before.
func (l *LinkControl) Restore() *LinkControl {
	plain := l.c.cfg.Link
	return l.Set(func(s *Link) { *s = plain })
}

// Reset resets the existing connections between the two nodes.
func (l *LinkControl) Reset() *LinkControl {
	l.c.net.Reset(l.ends())
	return l
}

// HalfOpen makes the existing connections between the two nodes stop carrying data. Neither end is
// notified.
func (l *LinkControl) HalfOpen() *LinkControl {
	l.c.net.HalfOpen(l.ends())
	return l
}

func (l *LinkControl) ends() (a, b *simnet.Host) {
	return l.c.Member(l.pairs[0][0]).host, l.c.Member(l.pairs[0][1]).host
}

// errDNS is the answer of a broken name server.
var errDNS = errors.New("server misbehaving")

// SetDNS makes the simulated DNS answer queries for host with the addresses of nodes, after delay.
// Use it for seeds such as "dns+mesh.internal:7101". Without nodes, the queries fail.
func (c *Cluster) SetDNS(host string, delay time.Duration, nodes ...int) {
	if len(nodes) == 0 {
		c.net.SetName(host, delay, errDNS)
		return
	}
	addrs := make([]netip.Addr, len(nodes))
	for k, i := range nodes {
		addrs[k] = c.Member(i).host.Addr()
	}
	c.net.SetName(host, delay, nil, slices.Compact(addrs)...)
}

// label identifies the member's current process.
func (m *Member) label() string {
	m.cluster.mu.Lock()
	defer m.cluster.mu.Unlock()
	return m.labelLocked()
}

func (m *Member) labelLocked() string { return m.Name + "#" + strconv.Itoa(m.process) }
