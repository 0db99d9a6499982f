package runcmd

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"time"

	"github.com/meshnode/meshnode/transport"
)

// portHolder is a transport.Network that keeps its TCP ports bound until release, even after their
// listeners are closed. The daemon releases them last, so a free port, which leave --wait polls
// for, implies that the data directory is unlocked too.
type portHolder struct {
	transport.Network
	listening chan net.Addr // receives the address of the first listener
	held      []net.Listener
}

// Listen implements transport.Network.
func (p *portHolder) Listen(ctx context.Context, addr string) (net.Listener, error) {
	ln, err := p.Network.Listen(ctx, addr)
	tcp, ok := ln.(*net.TCPListener)
	if err != nil || !ok {
		return ln, err
	}
	p.held = append(p.held, tcp)
	select {
	case p.listening <- tcp.Addr():
	default:
	}
	return heldListener{tcp}, nil
}

// Source implements transport.SourceResolver by delegating to the wrapped network.
func (p *portHolder) Source(ctx context.Context, to netip.AddrPort) (netip.Addr, error) {
	if system, ok := p.Network.(transport.SourceResolver); ok {
		return system.Source(ctx, to)
	}
	return netip.Addr{}, errors.ErrUnsupported
}

// release closes the sockets. The listeners must no longer be in use.
func (p *portHolder) release() {
	for _, ln := range p.held {
		_ = ln.Close()
	}
}

// heldListener is a listener whose Close leaves the socket open.
type heldListener struct{ *net.TCPListener }

// Close makes pending and future Accept calls fail.
func (l heldListener) Close() error { return l.SetDeadline(time.Unix(1, 0)) }
