// Package transport carries calls between processes. A node uses one port for all its protocols,
// and framed, multiplexed connections on it.
//
// A Port owns a UDP and a TCP socket of the same number and tells incoming streams apart by their
// first byte. An Endpoint is one process as its peers see it. It exchanges hellos, accepts and
// dials connections, passes incoming calls to a Handler on reused goroutines, and drains. A Peer
// keeps one lazily dialled connection to one other process. With a TLS, all of this runs inside TLS
// 1.3, and a peer's certificate must carry the name that the peer claims.
//
//	ep, err := transport.NewEndpoint(transport.Config{Network: transport.System(), Name: "a", Cluster: "c", Handler: h})
//	peer := ep.Peer("b", "10.0.0.2:7101")
//	conn, err := peer.Conn(ctx)
//	reply, err := conn.Call(ctx, &transport.Request{Method: "greeter.Hello", Body: body})
//	defer reply.Release()
//
// # Concurrency
//
// All methods of Port, Endpoint, Peer and Conn are safe for concurrent use. A connection has one
// goroutine that reads, and a second one that writes while there is something to write. Frames that
// callers queue during one write leave together in the next.
//
// # Failures
//
// A failed call is either unsent or ambiguous. It is unsent (see IsUnsent) if the peer cannot have
// executed it: the dial failed, the frame was never wholly handed to the operating system, or the
// peer said so in a goaway. It is ambiguous if the connection broke after the write. When ctx ends,
// the call returns ctx's own error, and the peer is told to cancel. Bytes that break the protocol
// end the connection that they came on, with a named error and a counter (Endpoint.Stats). Other
// connections are not affected.
package mesh
