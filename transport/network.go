package transport

import "github.com/meshnode/meshnode/transport/sockets"

// Network opens sockets and resolves names, using the operating system or a simulator.
// [sockets.Network] specifies the methods of this interface:
//
//	Listen(ctx context.Context, addr string) (net.Listener, error)
//	ListenPacket(ctx context.Context, addr string) (net.PacketConn, error)
//	Dial(ctx context.Context, addr string) (net.Conn, error)
//	Resolve(ctx context.Context, host string) ([]netip.Addr, error)
type Network = sockets.Network

// SourceResolver is an optional interface of a Network, with which a node finds the address to
// advertise. Source returns the local address from which packets to a destination would be sent:
//
//	Source(ctx context.Context, to netip.AddrPort) (netip.Addr, error)
type SourceResolver = sockets.SourceResolver

// SRVResolver is an optional interface of a Network, which seeds from SRV records need:
//
//	ResolveSRV(ctx context.Context, name string) ([]*net.SRV, error)
type SRVResolver = sockets.SRVResolver

// System returns the operating system's network.
func System() Network { return sockets.System() }
