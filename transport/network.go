package transport

import "github.com/meshnode/meshnode/transport/sockets"

// Network opens sockets and resolves names, using the operating system or a simulator.
// [sockets.Network] specifies the methods of this interface:
//
//	Listen(ctx context.Context, addr string) (net.Listener, error)
//	ListenPacket(ctx context.Context, addr string) (net.PacketConn, error)
//	Dial(ctx context.Context, addr string) (net.Conn, error)
//	Resolve(ctx context.Context, host string) ([]netip.Addr, error)
//	ResolveSRV(ctx context.Context, name string) ([]*net.SRV, error)
//	Source(ctx context.Context, to netip.AddrPort) (netip.Addr, error)
//	HostAddrs() ([]netip.Addr, error)
//
// To replace some of them, embed the result of [System].
type Network = sockets.Network

// System returns the operating system's network.
func System() Network { return sockets.System() }
