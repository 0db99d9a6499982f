package transport

import "github.com/meshnode/meshnode/transport/sockets"

// Network opens sockets and resolves names, using the operating system or a simulator.
type Network = sockets.Network

// SourceResolver is an optional interface of a Network, with which a node finds the address to
// advertise.
type SourceResolver = sockets.SourceResolver

// System returns the operating system's network.
func System() Network { return sockets.System() }
