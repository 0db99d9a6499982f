// Package mux implements package transport, which documents the methods that the two packages share. Package mux
// adds what only a node needs: inline and ordered calls, failure detection, leases and relays.
//
// This package is unstable: any minor version may change it.
//
// # Where things are
//
// docs/reference/protocol.md specifies the bytes, and package wire encodes and parses them. A frame
// is queued in call.go or reply.go, written to the socket in writer.go, and read in read.go.
// flow.go has the flow control, and handshake.go opens a connection. lease.go keeps abandoned attempts
// from starting late, and relay.go connects two processes through a third.
// Package portmux shares one
// port between this protocol, gossip and MessagePack-RPC.
package mux
