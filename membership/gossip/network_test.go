package gossip

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/sim/simtime"
	"github.com/meshnode/meshnode/transport"
)

// virtual runs a test in virtual time, then stops the nodes and waits for memberlist's pending
// probes. Such tests may be parallel, because the few tests with real sockets are not and so run
// first.
func virtual(t *testing.T, test func(t *testing.T, h *harness)) {
	t.Helper()
	simtime.Test(t, func(t *testing.T) {
		h := newHarness(t)
		h.mem = newMemory()
		h.sleep = func(d time.Duration) { time.Sleep(d) }
		defer func() {
			for _, n := range h.all() {
				n.crash()
			}
			time.Sleep(10 * time.Minute)
		}()
		test(t, h)
	})
}

// waitDeadForgotten waits until memberlist no longer knows the dead members. Otherwise they could still
// learn by gossip that they are believed dead.
func (n *testNode) waitDeadForgotten() {
	dead := func(m member.Info) bool { return m.Health == member.HealthDead }
	for range 1000 {
		members, err := n.Members(n.harness.t.Context())
		if err == nil && !slices.ContainsFunc(members, dead) {
			return
		}
		n.harness.sleep(time.Second)
	}
	n.harness.t.Fatal("the dead are not forgotten")
}

// startMany starts n nodes in virtual time and waits until they agree.
func startMany(h *harness, p Profile, n int) ([]*testNode, []string) {
	var nodes []*testNode
	var names []string
	var seeds []string
	for i := range n {
		cfg := h.config(fmt.Sprintf("n%02d", i), seeds...)
		cfg.Profile = p
		nodes = append(nodes, h.startConfig(cfg))
		names = append(names, cfg.Name)
		seeds = []string{nodes[0].seed()}
	}
	waitMembers(h.t, time.Minute, nodes, names...)
	return nodes, names
}

// memNetwork carries packets without sockets, for virtual time.
type memNetwork struct {
	mu    sync.Mutex
	next  uint16
	boxes map[netip.AddrPort]*memoryPackets
}

func newMemory() *memNetwork {
	return &memNetwork{next: 1000, boxes: map[netip.AddrPort]*memoryPackets{}}
}

func (m *memNetwork) open(at netip.AddrPort) (netip.AddrPort, net.PacketConn) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !at.IsValid() {
		m.next++
		at = netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, 1}), m.next)
	}
	p := &memoryPackets{mem: m, addr: at, in: make(chan memoryPacket, 1024), wake: make(chan struct{})}
	m.boxes[at] = p
	return at, p
}

type memoryPacket struct {
	b    []byte
	from net.Addr
}

// memoryPackets is one socket of a memNetwork.
type memoryPackets struct {
	mem  *memNetwork
	addr netip.AddrPort
	in   chan memoryPacket

	mu       sync.Mutex
	deadline time.Time
	wake     chan struct{} // closed when the deadline changes
}

func (p *memoryPackets) ReadFrom(b []byte) (int, net.Addr, error) {
	p.mu.Lock()
	deadline, wake := p.deadline, p.wake
	p.mu.Unlock()
	if !deadline.IsZero() && !deadline.After(time.Now()) {
		return 0, nil, os.ErrDeadlineExceeded
	}
	select {
	case packet := <-p.in:
		return copy(b, packet.b), packet.from, nil
	case <-wake:
		return p.ReadFrom(b)
	}
}

func (p *memoryPackets) WriteTo(b []byte, to net.Addr) (int, error) {
	p.mem.mu.Lock()
	box := p.mem.boxes[to.(*net.UDPAddr).AddrPort()]
	p.mem.mu.Unlock()
	if box == nil {
		return len(b), nil
	}
	select {
	case box.in <- memoryPacket{b: append([]byte(nil), b...), from: net.UDPAddrFromAddrPort(p.addr)}:
	default:
	}
	return len(b), nil
}

func (p *memoryPackets) SetReadDeadline(t time.Time) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.deadline = t
	close(p.wake)
	p.wake = make(chan struct{})
	return nil
}

func (p *memoryPackets) Close() error {
	p.mem.mu.Lock()
	defer p.mem.mu.Unlock()
	if p.mem.boxes[p.addr] == p {
		delete(p.mem.boxes, p.addr)
	}
	return nil
}

func (p *memoryPackets) LocalAddr() net.Addr { return net.UDPAddrFromAddrPort(p.addr) }

func (p *memoryPackets) SetDeadline(t time.Time) error { return p.SetReadDeadline(t) }

func (p *memoryPackets) SetWriteDeadline(time.Time) error { return nil }

// testNetwork is the network as one node sees it.
type testNetwork struct {
	transport.Network // nil: gossip calls no other method
	node              *testNode
}

func (w testNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	if w.node.stallsDials.Load() {
		w.node.stalled.Add(1)
		defer w.node.stalled.Add(-1)
		<-ctx.Done()
		return nil, ctx.Err()
	}
	h := w.node.harness
	to = h.route(w.node.addr, to)
	if !h.reachable(w.node.addr, to) {
		return nil, errCut
	}
	if h.mem == nil {
		return transport.System().Dial(ctx, to.String())
	}
	h.mu.Lock()
	n := h.nodes[to]
	h.mu.Unlock()
	if n == nil {
		return nil, errCut
	}
	near, far := net.Pipe()
	n.ServeStream(far)
	return near, nil
}

func (w testNetwork) Resolve(_ context.Context, host string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}, nil
	}
	w.node.harness.mu.Lock()
	defer w.node.harness.mu.Unlock()
	addrs, ok := w.node.harness.hosts[host]
	if !ok {
		return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}
	return slices.Clone(addrs), nil
}

// testPackets drops the packets that are cut off.
type testPackets struct {
	net.PacketConn
	node *testNode
}

func (p *testPackets) WriteTo(b []byte, to net.Addr) (int, error) {
	p.node.packets.Add(1)
	if p.node.harness.noUDP.Load() || !p.node.harness.reachable(p.node.addr, to.(*net.UDPAddr).AddrPort()) {
		return len(b), nil
	}
	return p.PacketConn.WriteTo(b, to)
}
