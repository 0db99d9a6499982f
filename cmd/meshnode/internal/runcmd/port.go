package main

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"time"

	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/transport"
)

// lastPort is the system's network for a process that frees its TCP port last. A closed listener
// accepts no connections, but keeps the port until release. So once the port is free, as leave
// --wait checks, the data directory is free too.
type lastPort struct {
	transport.Network
	listens chan net.Addr // receives the address of the first listener
	taken   []net.Listener
}

func newLastPort() *lastPort {
	return &lastPort{Network: transport.System(), listens: make(chan net.Addr, 1)}
}

// Listen implements transport.Network.
func (p *lastPort) Listen(ctx context.Context, addr string) (net.Listener, error) {
	ln, err := p.Network.Listen(ctx, addr)
	tcp, ok := ln.(*net.TCPListener)
	if err != nil || !ok {
		return ln, err
	}
	p.taken = append(p.taken, tcp)
	select {
	case p.listens <- tcp.Addr():
	default:
	}
	return deafListener{tcp}, nil
}

// Source implements mesh.Sources, as the system's network does.
func (p *lastPort) Source(ctx context.Context, to netip.AddrPort) (netip.Addr, error) {
	if system, ok := p.Network.(mesh.Sources); ok {
		return system.Source(ctx, to)
	}
	return netip.Addr{}, errors.ErrUnsupported
}

// release frees the ports. All uses of the listeners must have ended by then.
func (p *lastPort) release() {
	for _, ln := range p.taken {
		_ = ln.Close()
	}
}

// deafListener keeps its socket open when it is closed.
type deafListener struct{ *net.TCPListener }

// Close makes Accept fail from now on.
func (l deafListener) Close() error { return l.SetDeadline(time.Unix(1, 0)) }
