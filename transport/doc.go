// Package transport implements the mesh protocol: calls and streams, multiplexed in both directions over
// framed connections. docs/reference/protocol.md specifies the wire format.
//
// An Endpoint owns all connections of a process. It performs handshakes, passes inbound calls to a
// Handler, and drains on shutdown. A Peer maintains one lazily dialled Conn to another process.
// With TLS, a peer's certificate must contain the name in its hello.
//
// # Concurrency
//
// All methods of Endpoint, Peer and Conn are safe for concurrent use. A connection has one reader
// goroutine, and a flusher goroutine while data is queued. Frames that are queued during one write
// are batched into the next.
//
// # Failures
//
// A failed call is either unsent or ambiguous. It is unsent (see IsUnsent) if the peer cannot have
// executed it: the dial failed, the request was never fully written, or a goaway excludes it. It is
// ambiguous if the connection broke after the write. If ctx is done first, the call returns
// ctx.Err() and sends the peer a cancel frame. A protocol violation closes only the connection on
// which it occurred, and is counted in Endpoint.Stats.
package transport
