// Package portmux serves all of a node's protocols on one port number, in TCP and UDP.
//
// It identifies the protocol of each TCP connection by its first byte or, with TLS, by ALPN, and
// passes the connection to that protocol's handler. Other connections are rejected, with an
// explanation if the peer can understand one. All methods are safe for concurrent use.
//
// This package is unstable: it serves packages transport, membership and node, and any minor
// version may change it.
package portmux

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/base/backoff"
	"github.com/meshnode/meshnode/transport/connlimit"
	"github.com/meshnode/meshnode/transport/mtls"
	"github.com/meshnode/meshnode/transport/sockets"
)

// Port is a TCP listener and a UDP socket with the same port number.
type Port struct {
	listener net.Listener
	packets  net.PacketConn
	addr     netip.AddrPort

	pending *connlimit.Limiter // connections whose protocol is not known yet

	mu     sync.Mutex
	closed bool
	wg     sync.WaitGroup
}

// bindAttempts is how many ports Open tries for port 0. A port that is free in TCP may be in use in
// UDP.
const bindAttempts = 16

// Open binds addr in TCP and UDP. addr is "ip:port" or "host:port". A host name resolves to its
// first IPv4 address, or else its first address. Port 0 selects a free port.
func Open(ctx context.Context, network sockets.Network, addr string) (*Port, error) {
	want, err := bindAddr(ctx, network, addr)
	if err != nil {
		return nil, fmt.Errorf("bind address %q: %w", addr, err)
	}
	for try := 1; ; try++ {
		p, err := openBoth(ctx, network, want.String())
		if err == nil || want.Port() != 0 || try == bindAttempts {
			return p, err
		}
	}
}

func bindAddr(ctx context.Context, network sockets.Network, addr string) (netip.AddrPort, error) {
	if literal, err := netip.ParseAddrPort(addr); err == nil {
		return literal, nil
	}
	host, text, err := net.SplitHostPort(addr)
	port, portErr := strconv.ParseUint(text, 10, 16)
	if err != nil || portErr != nil {
		return netip.AddrPort{}, errors.New("want ip:port or host:port, such as 127.0.0.1:7101")
	}
	if host == "" { // The sockets of this address accept both families.
		return netip.AddrPortFrom(netip.IPv4Unspecified(), uint16(port)), nil
	}
	ips, err := network.Resolve(ctx, host)
	if err != nil {
		return netip.AddrPort{}, err
	}
	if len(ips) == 0 {
		return netip.AddrPort{}, errors.New("the name has no address")
	}
	first := slices.IndexFunc(ips, netip.Addr.Is4)
	return netip.AddrPortFrom(ips[max(first, 0)], uint16(port)), nil
}

func openBoth(ctx context.Context, network sockets.Network, addr string) (*Port, error) {
	ln, err := network.Listen(ctx, addr)
	if err != nil {
		return nil, bindError("TCP", addr, err)
	}
	bound, err := netip.ParseAddrPort(ln.Addr().String())
	if err != nil {
		return nil, errors.Join(fmt.Errorf("listener's address %q: %w", ln.Addr(), err), ln.Close())
	}
	bound = netip.AddrPortFrom(bound.Addr().Unmap(), bound.Port())
	pc, err := network.ListenPacket(ctx, bound.String())
	if err != nil {
		return nil, errors.Join(bindError("UDP", bound.String(), err), ln.Close())
	}
	return &Port{listener: ln, packets: pc, addr: bound, pending: connlimit.NewUnauthenticated(connlimit.MaxUnauthenticated, nil)}, nil
}

func bindError(proto, addr string, err error) error {
	return fmt.Errorf("cannot listen on %s %s (is another process using that port?): %w", proto, addr, err)
}

// Addr returns the bound address, with the real port number.
func (p *Port) Addr() netip.AddrPort { return p.addr }

// Packets returns the UDP socket. The port owns it: do not close it.
func (p *Port) Packets() net.PacketConn { return p.packets }

// Handlers has one handler per protocol. A handler runs on its own goroutine, reads the connection
// from its first byte, and must close it. If a handler is nil, its protocol is rejected.
type Handlers struct {
	Mesh       func(net.Conn)
	Gossip     func(net.Conn)
	MsgpackRPC func(net.Conn)
	// Wrap, if not nil, replaces each accepted connection, below TLS.
	Wrap func(net.Conn) net.Conn
	// TLS, if not nil, requires mutual TLS on every connection. Handlers get the decrypted stream.
	TLS *mtls.TLS
	// IsMember reports whether an address belongs to a cluster member, so that a flood from other
	// addresses cannot lock members out. It must not block, and may be nil.
	IsMember func(netip.Addr) bool
	// Refused, if not nil, is called for each rejected connection.
	Refused func(Refusal)
	// Budget limits inbound connections across a node's listeners. It may be nil.
	Budget *connlimit.Budget
}

type Refusal struct {
	Remote   net.Addr
	Protocol string // "unknown" if it was not recognized or the peer sent nothing
	Err      error
}

// Benign reports whether the peer sent nothing, as in a TCP health check, or the port was closing.
func (r Refusal) Benign() bool { return r.Err == errNoData || r.Err == errClosed }

func (r Refusal) HTTP() bool { return isHTTP(r.Err) }

var (
	// errNoData means that a connection closed or timed out before its first byte.
	errNoData = errors.New("transport: connection sent no data")
	// errClosed means that a connection was accepted or in its handshake while the port was closing.
	errClosed = errors.New("transport: closed")
	// errNoHandler means that the protocol has no handler.
	errNoHandler = errors.New("transport: protocol not enabled on this port")
)

func (h *Handlers) handler(k protocol) func(net.Conn) {
	switch k {
	case protoMesh:
		return h.Mesh
	case protoGossip:
		return h.Gossip
	case protoMsgpackRPC:
		return h.MsgpackRPC
	}
	return nil
}

// firstByteTimeout limits the wait for a connection's first byte, and then its TLS handshake.
const firstByteTimeout = 5 * time.Second

// Serve accepts connections and passes each to the handler of its protocol. It returns nil after
// Close, or an error if the listener is closed in another way.
func (p *Port) Serve(h Handlers) error {
	p.pending.SetMember(h.IsMember)
	h.Budget.Add(p.pending)
	failures := 0
	for {
		nc, err := p.listener.Accept()
		if err != nil {
			if p.isClosed() {
				return nil
			}
			// Errors such as a lack of file descriptors are temporary. A closed listener is not.
			if errors.Is(err, net.ErrClosed) {
				return err
			}
			time.Sleep(backoff.Delay(failures, 5*time.Millisecond, time.Second))
			failures++
			continue
		}
		failures = 0
		if h.Wrap != nil {
			nc = h.Wrap(nc)
		}
		p.accept(nc, &h)
		h.Budget.Enforce()
	}
}

// refused calls h.Refused. With TLS, it also counts most rejections as failed handshakes.
func (h *Handlers) refused(nc net.Conn, k protocol, why error) {
	if h.TLS != nil && !errors.Is(why, errNoData) && !errors.Is(why, connlimit.ErrEvicted) && why != errClosed {
		mtls.CountRejected(h.TLS)
	}
	if h.Refused != nil {
		h.Refused(Refusal{nc.RemoteAddr(), string(k), why})
	}
}

func (p *Port) accept(nc net.Conn, h *Handlers) {
	var entry *connlimit.Entry
	p.mu.Lock()
	if !p.closed {
		p.wg.Add(1)
		entry = p.pending.Add(nc) // not nil, because Close holds mu while it closes pending
	}
	p.mu.Unlock()
	if entry == nil {
		_ = nc.Close()
		h.refused(nc, protoUnknown, errClosed)
		return
	}
	go p.dispatch(nc, entry, h)
}

// dispatch calls the handler of nc's protocol. dispatch stays on the stack while the connection is open, so its frame
// must be small.
func (p *Port) dispatch(nc net.Conn, entry *connlimit.Entry, h *Handlers) {
	defer p.wg.Done()
	if handle, stream := p.detectOrReject(nc, entry, h); handle != nil {
		handle(stream)
	}
}

// detectOrReject detects the protocol of nc, and returns its handler with the connection to pass to it. If it rejects nc,
// it closes nc and returns nil. A rejected connection stays in p.pending until the reason has been sent.
func (p *Port) detectOrReject(nc net.Conn, entry *connlimit.Entry, h *Handlers) (func(net.Conn), net.Conn) {
	stream, kind, err := h.detect(nc, entry)
	handle := h.handler(kind)
	if err == nil && handle == nil {
		err = errNoHandler
	}
	if err == nil {
		err = entry.Leave()
	}
	if err == nil {
		return handle, stream
	}
	if evicted := entry.Evicted(); evicted != nil {
		err = evicted
	} else if errors.Is(err, net.ErrClosed) && p.isClosed() {
		err = errClosed
	}
	h.refused(nc, kind, err)
	explain(stream, kind, err, h.TLS != nil)
	_ = entry.Leave()
	_ = nc.Close()
	return nil, nil
}

func (p *Port) isClosed() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.closed
}

// Close closes both sockets and all connections that have not reached a handler. It then waits for
// the handlers to return, so close their connections first. UDP is closed before TCP, so that a
// refused TCP dial implies that the whole port is free.
func (p *Port) Close() error {
	p.mu.Lock()
	p.closed = true
	p.pending.Close()
	p.mu.Unlock()
	err := errors.Join(ignoreClosed(p.packets.Close()), ignoreClosed(p.listener.Close()))
	p.wg.Wait()
	return err
}

func ignoreClosed(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// GossipNetwork wraps n so that Dial opens a TLS connection to the gossip handler of another node's
// Port. The peer must have a server certificate from a trusted CA. Its name is not checked.
func GossipNetwork(t *mtls.TLS, n sockets.Network) sockets.Network {
	return &gossipNetwork{n, t}
}

type gossipNetwork struct {
	sockets.Network
	tls *mtls.TLS
}

func (n *gossipNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	raw, err := n.Network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	tc, err := mtls.Client(ctx, n.tls, raw, mtls.ClientConfig(n.tls, mtls.ProtoGossip))
	if err != nil {
		return nil, fmt.Errorf("gossip with %s: %w", addr, err)
	}
	return tc, nil
}
