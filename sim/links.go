package sim

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/sim/scenario"
	"github.com/meshnode/meshnode/sim/simnet"
)

// Partition splits the network into groups of nodes that cannot reach each other. Clients and
// unlisted nodes belong to the first group. Partitions accumulate until Heal.
func (c *Cluster) Partition(groups ...[]int) {
	sides := map[*simnet.Host]int{}
	for k, group := range slices.Backward(groups) { // a node in two groups belongs to the first
		c.recorder.scriptedFault("partition, on the side of "+strings.Join(scenario.NodeNames(group), ", "), group...)
		for _, i := range group {
			sides[c.Member(i).host] = k
		}
	}
	c.cut(func(from, to *simnet.Host) bool { return sides[from] != sides[to] })
}

// Isolate cuts node i off from all other hosts, including clients, until Heal is called.
func (c *Cluster) Isolate(i int) {
	c.recorder.scriptedFault("isolate", i)
	h := c.Member(i).host
	c.cut(func(from, to *simnet.Host) bool { return (from == h) != (to == h) })
}

func (c *Cluster) cut(match func(from, to *simnet.Host) bool) {
	id := c.net.AddRule(simnet.Rule{Match: match, Apply: func(l *simnet.Link) { l.Cut = true }})
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cuts = append(c.cuts, id)
}

// Heal undoes all calls of Partition and Isolate. It does not undo Change, Link or OneWay.
func (c *Cluster) Heal() {
	for i := range c.Len() {
		c.recorder.scriptedFault("heal", i)
	}
	c.mu.Lock()
	cuts := c.cuts
	c.cuts = nil
	c.mu.Unlock()
	for _, id := range cuts {
		c.net.RemoveRule(id)
	}
}

// Change lets apply modify the links from some nodes to others, in this direction only, until undo
// is called. A nil slice means all hosts, including clients.
func (c *Cluster) Change(from, to []int, apply func(*Link)) (undo func()) {
	c.recorder.scriptedFault("its outgoing links change", from...)
	c.recorder.scriptedFault("its incoming links change", to...)
	return c.change(from, to, func(l *simnet.Link) {
		link := fromSimnet(l)
		apply(&link)
		*l = link.toSimnet()
	})
}

func (c *Cluster) change(from, to []int, apply func(*simnet.Link)) (undo func()) {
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
	a := match(from)
	b := match(to)
	id := c.net.AddRule(simnet.Rule{
		Match: func(x, y *simnet.Host) bool { return x != y && a(x) && b(y) },
		Apply: apply,
	})
	return func() { c.net.RemoveRule(id) }
}

// LinkControl changes the links between two nodes. Its methods return the LinkControl itself, so
// that calls can be chained.
type LinkControl struct {
	c     *Cluster
	pairs [][2]int
}

// Link selects the links between two nodes, in both directions.
func (c *Cluster) Link(a, b int) *LinkControl { return &LinkControl{c, [][2]int{{a, b}, {b, a}}} }

// OneWay selects the link from one node to another, in this direction only.
func (c *Cluster) OneWay(from, to int) *LinkControl { return &LinkControl{c, [][2]int{{from, to}}} }

// Set modifies any property of the links. Earlier changes stay in effect.
func (l *LinkControl) Set(apply func(*Link)) *LinkControl {
	for _, p := range l.pairs {
		l.c.Change(p[:1], p[1:], apply)
	}
	return l
}

// Loss sets the probability, from 0 to 1, that a packet is lost.
func (l *LinkControl) Loss(p float64) *LinkControl { return l.Set(func(s *Link) { s.Loss = p }) }

// Latency sets the one-way delay.
func (l *LinkControl) Latency(d Dist) *LinkControl { return l.Set(func(s *Link) { s.Latency = d }) }

// Cut blocks all traffic.
func (l *LinkControl) Cut() *LinkControl { return l.Set(func(s *Link) { s.Cut = true }) }

// Restore resets the links to Config.Link, overriding earlier changes, even Partition and Isolate.
func (l *LinkControl) Restore() *LinkControl {
	plain := l.c.cfg.Link
	return l.Set(func(s *Link) { *s = plain })
}

// Reset resets the existing connections between the two nodes.
func (l *LinkControl) Reset() *LinkControl {
	l.c.net.Reset(l.hosts())
	return l
}

// Close ends the existing connections between the two nodes in order, as a sidecar between them does when it exits.
func (l *LinkControl) Close() *LinkControl {
	l.c.net.Close(l.hosts())
	return l
}

// HalfOpen makes the existing connections between the two nodes stop carrying data. Neither end is
// notified.
func (l *LinkControl) HalfOpen() *LinkControl {
	l.c.net.HalfOpen(l.hosts())
	return l
}

func (l *LinkControl) hosts() (a, b *simnet.Host) {
	return l.c.Member(l.pairs[0][0]).host, l.c.Member(l.pairs[0][1]).host
}

// errDNS is the error of a failed simulated DNS lookup.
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
