package membership

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"

	"github.com/meshnode/meshnode/internal/mesh"
)

// testNetwork is the network as one node sees it.
type testNetwork struct{ node *testNode }

func (w testNetwork) Listen(context.Context, string) (net.Listener, error) {
	return nil, errors.ErrUnsupported
}

func (w testNetwork) ListenPacket(context.Context, string) (net.PacketConn, error) {
	return nil, errors.ErrUnsupported
}

func (w testNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	h := w.node.harness
	to = h.route(w.node.addr, to)
	if !h.reachable(w.node.addr, to) {
		return nil, errCut
	}
	if h.mem == nil {
		return mesh.System().Dial(ctx, to.String())
	}
	h.mu.Lock()
	n := h.nodes[to]
	h.mu.Unlock()
	if n == nil {
		return nil, errCut
	}
	near, far := net.Pipe()
	n.serve(far)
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
	if p.node.harness.noUDP.Load() || !p.node.harness.reachable(p.node.addr, to.(*net.UDPAddr).AddrPort()) {
		return len(b), nil
	}
	return p.PacketConn.WriteTo(b, to)
}
