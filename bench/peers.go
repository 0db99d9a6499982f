package main

import (
	"context"
	"net"
)

// Peer is a client and its server, connected over loopback.
type Peer interface {
	// Caller returns the function that one goroutine calls repeatedly. The function sends body and
	// returns the reply, which is valid until its next call. Neither side changes body. Caller
	// itself does everything that is needed only once per caller.
	Caller(body []byte) func() (reply []byte, err error)
	// Close stops the client and the server. No call may be in flight.
	Close()
}

// peerType names a peer and starts it.
type peerType struct {
	name  string
	start func(ctx context.Context) (Peer, error)
}

// Message is the message of the typed peers: one field with the bytes, like protobuf's BytesValue
// for the peers that use protobuf.
type Message struct {
	Body []byte `msgpack:"body"`
}

// listen listens on a free port on loopback.
func listen(ctx context.Context) (net.Listener, error) {
	var lc net.ListenConfig
	return lc.Listen(ctx, "tcp", "127.0.0.1:0")
}
