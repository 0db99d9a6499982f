package transport

import "time"

// Limits bound the memory and time that peers can consume. Zero fields use the defaults, which
// docs/protocol.md lists.
type Limits struct {
	MaxBody       int // bytes of one request, reply or message; 1 KiB to 1 GiB
	MaxCalls      int // in-flight calls per connection and direction
	MaxConns      int // inbound connections; at the limit, a new one evicts an idle one
	MaxServed     int // in-flight inbound calls over all connections
	MaxIncomplete int // bytes of partly received requests over all connections
	MaxQueued     int // bytes in a connection's write queue; above it replies block, and at 4x calls fail
	MaxUnread     int // bytes received but unread on a connection's streams, beyond 4 KiB per stream
	Window        int // flow-control window of a stream, in bytes; at least 1 KiB
	ConnWindow    int // flow-control window of a connection, in bytes; at least 1 KiB

	WriteTimeout     time.Duration // for one write; on timeout the connection is closed
	HandshakeTimeout time.Duration // for the exchange of hellos
	DialTimeout      time.Duration // for connecting, including the handshake
	Keepalive        time.Duration // time without received data before a ping is sent
	KeepaliveTimeout time.Duration // for the ping's response; on timeout the connection is closed
	IdleTimeout      time.Duration // time without calls before a connection is closed; negative: never
	StallTimeout     time.Duration // for the peer to accept or send more of a stream or a large body
}
