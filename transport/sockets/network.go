// Package sockets defines the interface through which all network I/O passes, so that the simulator can
// replace the operating system's network. Package transport has aliases of its names.
package sockets

import (
	"context"
	"net"
	"net/netip"
)

// Network opens sockets and resolves names, using the operating system or a simulator. A node does
// all its network I/O through it.
//
// Implementations are safe for concurrent use. Listeners and connections belong to the caller, who
// closes them. Addresses are "host:port" with a literal IP, except for Resolve, which takes a host
// name or a literal IP.
//
// Invariant: no method is optional. A wrapper that embeds a Network would silently lack it.
type Network interface {
	// Listen opens a TCP listener. Canceling ctx afterwards does not close it.
	Listen(ctx context.Context, addr string) (net.Listener, error)
	// ListenPacket opens a UDP socket on addr.
	ListenPacket(ctx context.Context, addr string) (net.PacketConn, error)
	// Dial opens a TCP connection to addr, or fails when ctx is done.
	Dial(ctx context.Context, addr string) (net.Conn, error)
	// Resolve returns the addresses of host in no particular order. A literal IP resolves to
	// itself.
	Resolve(ctx context.Context, host string) ([]netip.Addr, error)
	// ResolveSRV returns the SRV records of a full name, such as "_mesh._tcp.example.com".
	ResolveSRV(ctx context.Context, name string) ([]*net.SRV, error)
	// Source returns the local address that packets to the given address would use. It sends none.
	Source(ctx context.Context, to netip.AddrPort) (netip.Addr, error)
	// HostAddrs returns the present addresses of this host's interfaces.
	HostAddrs() ([]netip.Addr, error)
}

// System returns the operating system's network.
func System() Network { return systemNetwork{} }

type systemNetwork struct{}

func (systemNetwork) Listen(ctx context.Context, addr string) (net.Listener, error) {
	var lc net.ListenConfig
	return lc.Listen(ctx, "tcp", addr)
}

func (systemNetwork) ListenPacket(ctx context.Context, addr string) (net.PacketConn, error) {
	var lc net.ListenConfig
	return lc.ListenPacket(ctx, "udp", addr)
}

func (systemNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "tcp", addr)
}

func (systemNetwork) Resolve(ctx context.Context, host string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}, nil
	}
	addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, err
	}
	for i, a := range addrs {
		addrs[i] = a.Unmap()
	}
	return addrs, nil
}

func (systemNetwork) ResolveSRV(ctx context.Context, name string) ([]*net.SRV, error) {
	_, records, err := net.DefaultResolver.LookupSRV(ctx, "", "", name)
	return records, err
}

func (systemNetwork) Source(ctx context.Context, to netip.AddrPort) (netip.Addr, error) {
	var d net.Dialer
	conn, err := d.DialContext(ctx, "udp", to.String()) // connecting a UDP socket sends nothing
	if err != nil {
		return netip.Addr{}, err
	}
	defer conn.Close()
	local, err := netip.ParseAddrPort(conn.LocalAddr().String())
	return local.Addr().Unmap(), err
}

func (systemNetwork) HostAddrs() (ips []netip.Addr, _ error) {
	addrs, err := net.InterfaceAddrs()
	for _, a := range addrs {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil {
			ips = append(ips, prefix.Addr().Unmap())
		}
	}
	return ips, err
}
