// Package transport carries calls and streams between processes, multiplexed in both directions
// over TCP connections, with flow control and optional mutual TLS. Bodies are opaque bytes. Package
// node builds on it, and it is usable alone:
//
//	server, err := transport.NewEndpoint(transport.Config{Name: "server", Handler: handler})
//	addr, err := server.Listen(ctx, "127.0.0.1:0")
//
//	client, err := transport.NewEndpoint(transport.Config{})
//	conn, err := client.Dial(ctx, addr.String(), "server")
//	reply, err := conn.Call(ctx, &transport.Request{Method: "greet", Body: []byte("alice")})
//
// An [Endpoint] owns all connections of a process, and passes inbound calls to its [Handler]. A
// [Conn] makes calls and opens a [Stream]. A [Peer] keeps one Conn to another process, and dials
// again when it breaks.
//
// A reply has a code: [CodeOK], or any other number for an error of yours. The transport's own errors
// use the numbers of package rpc's codes. In a Meta, Message holds the text of an error and User your
// own pairs; leave its other fields to package node.
//
// To call the members of a cluster, let package membership create the Endpoint.
//
// # TLS
//
// Give each side a [TLS], here from files that may be replaced while the process runs. A peer's
// certificate must contain the name in its Config. node.Config takes the same value.
//
//	security, err := transport.NewTLS(transport.TLSConfig{
//		Load: transport.CredentialFiles("node.crt", "node.key", "ca.crt"),
//	})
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
//
// Package mux has the implementation, and docs/reference/protocol.md specifies the bytes.
package transport
