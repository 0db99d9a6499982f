package testcluster

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/sim/simnet"
	"github.com/meshnode/meshnode/transport"
)

// Latency is the default one-way delay of a link. It is not zero, so that virtual time advances in
// a loop of remote calls.
const Latency = 100 * time.Microsecond

// Link is one direction between two machines: its latency, bandwidth and loss.
type Link = simnet.Link

// Net is the network of a Cluster. A machine exists from the first use of its name, so a fault can
// be set before its node starts.
//
// Invariant: sim is nil on loopback. Otherwise stacks holds the current process of each machine.
type Net struct {
	t   testing.TB
	sim *simnet.Net

	mu     sync.Mutex
	stacks map[string]*simnet.Stack
	rules  []simnet.RuleID
}

func newNet(t testing.TB) *Net {
	n := &Net{t: t, stacks: map[string]*simnet.Stack{}}
	if virtual() {
		n.sim = simnet.New(simnet.Config{Seed: 1, Link: Link{Latency: simnet.Constant(Latency)}})
	}
	return n
}

// Network returns the sockets of a machine. Use a name that no node has for a client.
func (n *Net) Network(name string) transport.Network {
	if n.sim == nil {
		return transport.System()
	}
	return n.stack(name)
}

// Listen listens on a free port of a machine until the test ends.
func (n *Net) Listen(name string) net.Listener {
	n.t.Helper()
	l, err := n.Network(name).Listen(context.Background(), n.freePort(name))
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { _ = l.Close() })
	return l
}

// Dial connects from the machine "client". It fits http.Transport.DialContext.
func (n *Net) Dial(ctx context.Context, _, addr string) (net.Conn, error) {
	return n.Network("client").Dial(ctx, addr)
}

// Machine returns a simulated machine, for its address and for rarer faults such as a power
// failure.
func (n *Net) Machine(name string) *simnet.Host { return n.stack(name).Host() }

// SetName makes a DNS name resolve to a machine.
func (n *Net) SetName(dns, machine string) {
	n.simulated().SetName(dns, 0, nil, n.Machine(machine).Addr())
}

// Freeze stops a node at its next use of the network, like SIGSTOP. Its timers and local calls
// keep running.
func (n *Net) Freeze(name string) { n.Machine(name).Pause() }

// Resume continues a frozen node.
func (n *Net) Resume(name string) { n.Machine(name).Resume() }

// Cut drops all traffic between two machines until Heal. The name "" matches every machine.
func (n *Net) Cut(a, b string) {
	cut := func(l *Link) { l.Cut = true }
	n.Shape(a, b, cut)
	n.Shape(b, a, cut)
}

// Shape changes the link from one machine to another until Heal. The name "" matches every machine.
func (n *Net) Shape(from, to string, edit func(*Link)) {
	id := n.simulated().AddRule(simnet.Rule{Apply: edit, Match: func(a, b *simnet.Host) bool {
		return a != b && (from == "" || from == a.Name()) && (to == "" || to == b.Name())
	}})
	n.mu.Lock()
	defer n.mu.Unlock()
	n.rules = append(n.rules, id)
}

// Heal undoes every Cut and Shape.
func (n *Net) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, id := range n.rules {
		n.sim.RemoveRule(id)
	}
	n.rules = nil
}

func (n *Net) simulated() *simnet.Net {
	if n.sim == nil {
		panic("testcluster: faults need the simulated network; use Run")
	}
	return n.sim
}

func (n *Net) stack(name string) *simnet.Stack {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.stacks[name] == nil {
		i := len(n.stacks) + 1
		n.stacks[name] = n.simulated().Host(name, netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)})).Boot()
	}
	return n.stacks[name]
}

func (n *Net) freePort(name string) string {
	if n.sim == nil {
		return "127.0.0.1:0"
	}
	return netip.AddrPortFrom(n.Machine(name).Addr(), 0).String()
}

// kill closes all sockets of a machine's process, and prepares the machine for the next one.
func (n *Net) kill(name string) {
	if n.sim == nil {
		return
	}
	next := n.Machine(name).Boot()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.stacks[name] = next
}

func (n *Net) resumeAll() {
	if n.sim == nil {
		return
	}
	for _, h := range n.sim.Hosts() {
		h.Resume()
	}
}
