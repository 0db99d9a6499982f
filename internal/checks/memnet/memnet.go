// Package memnet is an in-memory transport.Network for tests. Unlike the simulator it has no
// latency, and its buffers can be made small enough to split every frame.
package memnet

import (
	"context"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

// Network is an in-memory network. As in TCP, a connection is reset if one side closes it with
// unread data or receives data after closing, and a reset discards what the other side has not
// read.
type Network struct {
	buffer int // bytes that a stream accepts before a write blocks

	mu        sync.Mutex
	listeners map[string]*listener
	packets   map[string]*packetConn
	port      uint16
}

// New returns a network whose connections buffer that many bytes in each direction.
func New(buffer int) *Network {
	return &Network{
		buffer: buffer, port: 40000,
		listeners: map[string]*listener{}, packets: map[string]*packetConn{},
	}
}

// Buffer returns the number of bytes that a connection buffers in each direction.
func (n *Network) Buffer() int { return n.buffer }

// Pair returns both ends of a connection that belongs to no network.
func Pair(buffer int) (near, far *Conn) {
	addr := netip.MustParseAddrPort("127.0.0.1:1")
	return newPair(buffer, addr, addr)
}

// bindLocked returns addr with a real port number.
func (n *Network) bindLocked(addr string) (netip.AddrPort, error) {
	ap, err := netip.ParseAddrPort(addr)
	if err == nil && ap.Port() == 0 {
		n.port++
		ap = netip.AddrPortFrom(ap.Addr(), n.port)
	}
	return ap, err
}

// Listen implements transport.Network.
func (n *Network) Listen(_ context.Context, addr string) (net.Listener, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	ap, err := n.bindLocked(addr)
	if err != nil {
		return nil, err
	}
	if n.listeners[ap.String()] != nil {
		return nil, &net.OpError{Op: "listen", Net: "mem", Err: os.NewSyscallError("bind", syscall.EADDRINUSE)}
	}
	l := &listener{net: n, addr: ap, queue: make(chan net.Conn, 64), closed: make(chan struct{})}
	n.listeners[ap.String()] = l
	return l, nil
}

// Dial implements transport.Network.
func (n *Network) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return n.DialFrom(ctx, "127.0.0.1", addr)
}

// DialFrom is like Dial, with ip as the source address.
func (n *Network) DialFrom(ctx context.Context, ip, addr string) (net.Conn, error) {
	n.mu.Lock()
	l := n.listeners[addr]
	local, _ := n.bindLocked(net.JoinHostPort(ip, "0"))
	n.mu.Unlock()
	refused := &net.OpError{Op: "dial", Net: "mem", Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
	if l == nil {
		return nil, refused
	}
	near, far := newPair(n.buffer, local, l.addr)
	select {
	case l.queue <- far:
		return near, nil
	case <-l.closed:
		return nil, refused
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Resolve implements transport.Network.
func (n *Network) Resolve(_ context.Context, host string) ([]netip.Addr, error) {
	ip, err := netip.ParseAddr(host)
	return []netip.Addr{ip}, err
}

// ResolveSRV implements transport.Network. There are no records.
func (n *Network) ResolveSRV(_ context.Context, name string) ([]*net.SRV, error) {
	return nil, &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
}

// Source implements transport.Network. One host has all addresses.
func (n *Network) Source(_ context.Context, to netip.AddrPort) (netip.Addr, error) {
	return to.Addr(), nil
}

// HostAddrs implements transport.Network. There are no interfaces.
func (n *Network) HostAddrs() ([]netip.Addr, error) { return nil, nil }

// ListenPacket implements transport.Network.
func (n *Network) ListenPacket(_ context.Context, addr string) (net.PacketConn, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	ap, err := n.bindLocked(addr)
	if err != nil {
		return nil, err
	}
	if n.packets[ap.String()] != nil {
		return nil, &net.OpError{Op: "listen", Net: "mem", Err: os.NewSyscallError("bind", syscall.EADDRINUSE)}
	}
	p := &packetConn{net: n, addr: ap, queue: make(chan packet, 64), closed: make(chan struct{})}
	n.packets[ap.String()] = p
	return p, nil
}

// listener is one listening port.
type listener struct {
	net    *Network
	addr   netip.AddrPort
	queue  chan net.Conn
	once   sync.Once
	closed chan struct{}
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.queue:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.once.Do(func() {
		l.net.mu.Lock()
		delete(l.net.listeners, l.addr.String())
		l.net.mu.Unlock()
		close(l.closed)
	})
	return nil
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.addr) }

// packetConn is one datagram port.
type packetConn struct {
	net    *Network
	addr   netip.AddrPort
	queue  chan packet
	once   sync.Once
	closed chan struct{}
}

type packet struct {
	from netip.AddrPort
	data string
}

func (p *packetConn) ReadFrom(b []byte) (int, net.Addr, error) {
	select {
	case got := <-p.queue:
		return copy(b, got.data), net.UDPAddrFromAddrPort(got.from), nil
	case <-p.closed:
		return 0, nil, net.ErrClosed
	}
}

func (p *packetConn) WriteTo(b []byte, to net.Addr) (int, error) {
	p.net.mu.Lock()
	far := p.net.packets[to.String()]
	p.net.mu.Unlock()
	if far != nil {
		select {
		case far.queue <- packet{p.addr, string(b)}:
		default: // datagrams may be lost
		}
	}
	return len(b), nil
}

func (p *packetConn) Close() error {
	p.once.Do(func() {
		p.net.mu.Lock()
		delete(p.net.packets, p.addr.String())
		p.net.mu.Unlock()
		close(p.closed)
	})
	return nil
}

func (p *packetConn) LocalAddr() net.Addr              { return net.UDPAddrFromAddrPort(p.addr) }
func (p *packetConn) SetDeadline(time.Time) error      { return nil }
func (p *packetConn) SetReadDeadline(time.Time) error  { return nil }
func (p *packetConn) SetWriteDeadline(time.Time) error { return nil }
