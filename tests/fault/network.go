//go:build process && linux

package fault

import (
	"fmt"
	"slices"

	"github.com/meshnode/meshnode/tests/fixture"
)

// Partition drops all packets between two groups of nodes. Their senders notice nothing.
func Partition(one, other []*fixture.Node) (repair func()) {
	return Together(dropFrom(one, other), dropFrom(other, one))
}

func dropFrom(senders, receivers []*fixture.Node) (repair func()) {
	var rules []string
	for _, n := range senders {
		rules = append(rules, "INPUT -s "+n.Host.IP)
	}
	var repairs []func()
	for _, n := range receivers {
		repairs = append(repairs, n.Host.Drop(rules...))
	}
	return Together(repairs...)
}

// split separates the victim and its peer from the other nodes. The test's process reaches both sides.
func split(t Target) func() {
	side := []*fixture.Node{t.Victim, t.Peer}
	return Partition(side, slices.DeleteFunc(t.Nodes(), func(n *fixture.Node) bool { return slices.Contains(side, n) }))
}

func cutLink(t Target) func() { return Partition([]*fixture.Node{t.Victim}, []*fixture.Node{t.Peer}) }

// cutOneWay drops what the victim sends to its peer.
func cutOneWay(t Target) func() { return t.Peer.Host.Drop("INPUT -s " + t.Victim.Host.IP) }

func loseMembers(t Target) func() {
	return t.Victim.Host.Drop("INPUT -i eth0 ! -s "+fixture.TestIP, "OUTPUT ! -o lo ! -d "+fixture.TestIP, "INPUT -p udp", "OUTPUT -p udp")
}

// isolate separates the victim from members and clients. It still reaches the database and the outside world, so it
// competes with the next owners of its keys.
func isolate(t Target) func() {
	return Together(mute(t), dropMesh(t.Victim.Host, "INPUT ! -s "+t.Victim.Host.IP))
}

// mute is isolate only for what the victim sends.
func mute(t Target) func() { return dropMesh(t.Victim.Host, "OUTPUT ! -d "+t.Victim.Host.IP) }

func dropMesh(h *fixture.Host, rule string) (repair func()) {
	const port = fixture.MeshPort
	return h.Drop(rule+" -p udp --dport "+port, rule+" -p tcp --dport "+port, rule+" -p tcp --sport "+port)
}

// powerOff gives the peers no reset. Unlike in the simulator, writes that were not synced survive.
func powerOff(t Target) func() {
	reconnect := t.Victim.Host.Drop("OUTPUT ! -o lo", "INPUT -i eth0")
	return Together(reconnect, kill(t))
}

// LosePackets drops that share of the packets that a host sends, and of those that it receives.
func LosePackets(c *fixture.Cluster, victim *fixture.Node, share float64) (repair func()) {
	return dropMatching(c, victim, fmt.Sprint("-m statistic --mode random --probability ", share))
}

// WrongMTU silently drops the packets above 1,200 bytes from and to a node.
func WrongMTU(c *fixture.Cluster, victim *fixture.Node) (repair func()) {
	return dropMatching(c, victim, "-m length --length 1201:65535")
}

// dropMatching drops packets on arrival, so that no sender learns of it. The test's process still receives all of them.
func dropMatching(c *fixture.Cluster, victim *fixture.Node, match string) (repair func()) {
	repairs := []func(){victim.Host.Drop("INPUT -i eth0 " + match)}
	for _, n := range c.Nodes() {
		if n != victim {
			repairs = append(repairs, n.Host.Drop("INPUT -s "+victim.Host.IP+" "+match))
		}
	}
	return Together(repairs...)
}
