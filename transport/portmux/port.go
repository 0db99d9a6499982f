package mesh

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
)

// StreamKind is the protocol of a stream on the shared port.
type StreamKind uint8

// The kinds of streams, which their first byte tells apart.
const (
	StreamUnknown    StreamKind = iota
	StreamMesh                  // the mesh preface
	StreamGossip                // memberlist, whose streams begin with a label
	StreamMsgpackRPC            // a plain MessagePack-RPC client
	StreamTLS                   // TLS, whatever is inside
)

// String returns the kind's name for logs and counters.
func (k StreamKind) String() string {
	switch k {
	case StreamMesh:
		return "mesh"
	case StreamGossip:
		return "gossip"
	case StreamMsgpackRPC:
		return "msgpack-rpc"
	case StreamTLS:
		return "tls"
	}
	return "unknown"
}

// Classify returns a stream's kind, which its first byte determines:
//
//   - 'm' begins the mesh preface.
//   - 244 begins memberlist's label header. It is always there, because clusters always have a
//     name.
//   - 0x93, 0x94, 0xdc and 0xdd begin the array of a MessagePack-RPC message. The first two mean
//     three or four elements. The other two precede a length of two or four bytes, which some
//     encoders use.
//   - 0x16 begins a TLS record.
func Classify(first byte) StreamKind {
	switch first {
	case 'm':
		return StreamMesh
	case 244:
		return StreamGossip
	case 0x93, 0x94, 0xdc, 0xdd:
		return StreamMsgpackRPC
	case firstOfTLS:
		return StreamTLS
	}
	return StreamUnknown
}

// Port is one port number in UDP and TCP. It owns both sockets until Close.
type Port struct {
	listener net.Listener
	packets  net.PacketConn
	addr     netip.AddrPort

	fresh *Strangers // streams whose kind is not known yet, or that are in a TLS handshake

	mu     sync.Mutex
	closed bool
	wg     sync.WaitGroup
}

// portTries is how many free ports OpenPort tries if addr has port 0. A port that is free in TCP
// may be taken in UDP.
const portTries = 16

// OpenPort opens addr in TCP and UDP. addr is "ip:port", or "host:port" with a name of this host.
// Of a name's addresses, the first one counts, IPv4 before IPv6. Port 0 selects any free port. The
// error names the address, and says what to do if the port is taken.
func OpenPort(ctx context.Context, network Network, addr string) (*Port, error) {
	want, err := bindAddr(ctx, network, addr)
	if err != nil {
		return nil, fmt.Errorf("bind address %q: %w", addr, err)
	}
	for try := 1; ; try++ {
		p, err := openBoth(ctx, network, want.String())
		if err == nil || want.Port() != 0 || try == portTries {
			return p, err
		}
	}
}

// bindAddr returns the address to bind for addr.
func bindAddr(ctx context.Context, network Network, addr string) (netip.AddrPort, error) {
	if literal, err := netip.ParseAddrPort(addr); err == nil {
		return literal, nil
	}
	host, text, err := net.SplitHostPort(addr)
	port, portErr := strconv.ParseUint(text, 10, 16)
	if err != nil || portErr != nil || host == "" {
		return netip.AddrPort{}, errors.New("want ip:port or host:port, such as 127.0.0.1:7101")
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

func openBoth(ctx context.Context, network Network, addr string) (*Port, error) {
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
	return &Port{listener: ln, packets: pc, addr: bound, fresh: NewStrangers(maxStrangers, nil)}, nil
}

// bindError says which port could not be opened. It wraps the cause.
func bindError(proto, addr string, err error) error {
	return fmt.Errorf("cannot listen on %s %s (is another process using that port?): %w", proto, addr, err)
}

// Addr returns the bound address, with the real port number.
func (p *Port) Addr() netip.AddrPort { return p.addr }

// Packets returns the UDP socket. The port owns it: do not close it.
func (p *Port) Packets() net.PacketConn { return p.packets }

// StreamHandlers has one function for each kind of stream. Each call runs on a goroutine of its
// own. The function gets the whole stream, including the first byte, and must close it. If it is
// nil, the port refuses streams of that kind.
type StreamHandlers struct {
	Mesh       func(net.Conn)
	Gossip     func(net.Conn)
	MsgpackRPC func(net.Conn)
	// TLS, if not nil, restricts the port to TLS from clients with a certificate. The functions
	// then get the streams inside TLS.
	TLS *TLS
	// Member reports whether an address belongs to a member. A flood of streams from other
	// addresses cannot lock members out. It must not block. May be nil.
	Member func(netip.Addr) bool
	// Refused is called for each stream that was refused. May be nil.
	Refused func(Refusal)
}

// Refusal describes a stream that a port refused.
type Refusal struct {
	Remote net.Addr
	Kind   StreamKind // as far as it was recognised; StreamUnknown also if the stream was silent
	// Err is the reason: ErrSaidNothing, ErrNotTaken, ErrForeign, ErrCrowded, ErrClosed, or an
	// error of TLS.
	Err error
}

var (
	// ErrSaidNothing means that the stream ended, or took too long, before its first byte.
	ErrSaidNothing = errors.New("transport: a stream that said nothing")
	// ErrNotTaken means that this port does not accept streams of that kind.
	ErrNotTaken = errors.New("transport: streams of this kind are not taken here")
)

func (h *StreamHandlers) taker(k StreamKind) func(net.Conn) {
	switch k {
	case StreamMesh:
		return h.Mesh
	case StreamGossip:
		return h.Gossip
	case StreamMsgpackRPC:
		return h.MsgpackRPC
	}
	return nil
}

const (
	// firstByteTimeout is how long a new stream may be silent before it is closed.
	firstByteTimeout = 5 * time.Second
)

// Serve accepts streams until Close and passes each to the function for its kind. It returns nil
// after Close, else the listener's error.
func (p *Port) Serve(h StreamHandlers) error {
	p.fresh.setMember(h.Member)
	backoff := 5 * time.Millisecond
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
			time.Sleep(backoff)
			backoff = min(2*backoff, time.Second)
			continue
		}
		backoff = 5 * time.Millisecond
		p.take(nc, &h)
	}
}

// refused counts and reports a refused stream.
func (h *StreamHandlers) refused(nc net.Conn, k StreamKind, why error) {
	if h.TLS != nil && !errors.Is(why, ErrSaidNothing) && !errors.Is(why, ErrCrowded) && why != ErrClosed {
		h.TLS.count(TLSHandshakesFailed)
	}
	if h.Refused != nil {
		h.Refused(Refusal{nc.RemoteAddr(), k, why})
	}
}

// take finds out, on another goroutine, which kind a stream is.
func (p *Port) take(nc net.Conn, h *StreamHandlers) {
	var stranger *Stranger
	p.mu.Lock()
	if !p.closed {
		p.wg.Add(1)
		stranger = p.fresh.Admit(nc) // not nil, because Close needs mu to close fresh
	}
	p.mu.Unlock()
	if stranger == nil {
		_ = nc.Close()
		h.refused(nc, StreamUnknown, ErrClosed)
		return
	}
	go p.sort(nc, stranger, h)
}

// sort finds out which kind a new stream is and hands it over. A refused stream counts as new until
// it has been told the reason.
func (p *Port) sort(nc net.Conn, stranger *Stranger, h *StreamHandlers) {
	defer p.wg.Done()
	stream, kind, err := h.tell(nc, stranger)
	take := h.taker(kind)
	if err == nil && take == nil {
		err = ErrNotTaken
	}
	if err == nil {
		err = stranger.Leave()
	}
	if err == nil {
		take(stream)
		return
	}
	if crowded := stranger.Displaced(); crowded != nil {
		err = crowded
	}
	h.refused(nc, kind, err)
	explain(stream, kind, err, h.TLS != nil)
	_ = stranger.Leave()
	_ = nc.Close()
}

func (p *Port) isClosed() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.closed
}

// Close closes both sockets and every stream whose kind is not known yet. Then it waits until the
// functions for all other streams have returned, so close those streams first. It closes UDP before
// TCP: once a TCP dial to the port is refused, the whole port is free.
func (p *Port) Close() error {
	p.mu.Lock()
	p.closed = true
	p.fresh.Close()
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

// prefixed is a stream with its first byte put back.
type prefixed struct {
	net.Conn
	first    [1]byte
	read     bool
	stranger *Stranger // told of each read until the kind of the stream is known; then nil
}

// unwrap returns the stream under nc if the first byte has been read again.
func unwrap(nc net.Conn) net.Conn {
	if p, ok := nc.(*prefixed); ok && p.read {
		return p.Conn
	}
	return nc
}

// CloseWrite half-closes the stream if the stream supports it.
func (c *prefixed) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

func (c *prefixed) Read(b []byte) (int, error) {
	if c.read || len(b) == 0 {
		n, err := c.Conn.Read(b)
		if c.stranger != nil && n > 0 {
			c.stranger.Touch()
		}
		return n, err
	}
	c.read = true
	b[0] = c.first[0]
	return 1, nil
}
