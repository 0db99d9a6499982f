package portmux

import (
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/meshnode/meshnode/transport/connlimit"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/mtls"
)

// protocol names the protocol of a connection to the shared port.
type protocol string

const (
	protoUnknown    protocol = "unknown"
	protoMesh       protocol = "mesh"
	protoGossip     protocol = "gossip"
	protoMsgpackRPC protocol = "msgpack-rpc"
	protoTLS        protocol = "tls" // before the inner protocol is known
)

// classify identifies a protocol by its first byte:
//
//   - 'm' begins the mesh preface.
//   - 244 begins memberlist's label header. It is always there, because clusters always have a
//     name.
//   - 0x93, 0x94, 0xdc and 0xdd begin the array of a MessagePack-RPC message. The first two mean
//     three or four elements. The other two precede a length of two or four bytes, which some
//     encoders use.
//   - 0x16 begins a TLS record.
func classify(first byte) protocol {
	switch first {
	case 'm':
		return protoMesh
	case 244:
		return protoGossip
	case 0x93, 0x94, 0xdc, 0xdd:
		return protoMsgpackRPC
	case 0x16:
		return protoTLS
	}
	return protoUnknown
}

// detect returns the protocol of a new connection, from its first byte or its TLS handshake, and a
// connection that starts at that protocol's first byte. It touches entry as data arrives. On error
// the connection must be rejected, and the returned one is where to send the reason.
func (h *Handlers) detect(nc net.Conn, entry *connlimit.Entry) (stream net.Conn, kind protocol, err error) {
	var first [1]byte
	_ = nc.SetReadDeadline(time.Now().Add(firstByteTimeout))
	n, _ := nc.Read(first[:])
	_ = nc.SetReadDeadline(time.Time{})
	if n == 0 {
		return nc, protoUnknown, errNoData
	}
	entry.Touch()
	kind = classify(first[0])
	peeked := &peekedConn{Conn: nc, first: first, entry: entry}
	defer func() { peeked.entry = nil }()
	switch {
	case kind == protoUnknown:
		return nc, kind, sniffForeign(nc, first[0])
	case h.TLS == nil && kind == protoTLS:
		return peeked, kind, connerr.ErrNoTLS
	case h.TLS == nil:
		return peeked, kind, nil
	case kind != protoTLS:
		return peeked, kind, connerr.ErrTLSRequired
	}
	return detectTLS(h.TLS, peeked)
}

// detectTLS is detect for the protocol inside TLS. ALPN identifies it, except for MessagePack-RPC,
// whose clients do not use ALPN.
func detectTLS(t *mtls.TLS, raw net.Conn) (net.Conn, protocol, error) {
	tc, err := mtls.Server(t, raw, firstByteTimeout)
	if err != nil {
		return raw, protoTLS, err
	}
	defer func() { _ = raw.SetDeadline(time.Time{}) }()
	alpn := tc.ConnectionState().NegotiatedProtocol
	switch alpn {
	case mtls.ProtoMesh:
		return tc, protoMesh, nil
	case mtls.ProtoGossip:
		return tc, protoGossip, nil
	}
	var first [1]byte
	if _, err := io.ReadFull(tc, first[:]); err != nil {
		return tc, protoTLS, fmt.Errorf("%w: no first byte: %w", connerr.ErrTLSProtocol, err)
	}
	kind := classify(first[0])
	if kind == protoMsgpackRPC && alpn == "" {
		return &peekedConn{Conn: tc, first: first}, kind, nil
	}
	if kind == protoUnknown {
		if other := sniffForeign(tc, first[0]); other.protocol != "" {
			return tc, kind, other
		}
	}
	return tc, kind, fmt.Errorf("%w: ALPN %q does not match protocol %v", connerr.ErrTLSProtocol, alpn, kind)
}

// maxLinger is how many bytes are discarded from a rejected connection: one mesh hello.
const maxLinger = 4 << 10

// explain tells a rejected peer the reason err in two cases: an HTTP client gets a response (see
// answerHTTP), and a peer that disagrees with the port about TLS gets a goaway, if it uses TLS or
// the mesh protocol. After a failed TLS handshake, crypto/tls has already sent an alert.
func explain(nc net.Conn, kind protocol, err error, secure bool) {
	switch {
	case err == errNoData || err == errNoHandler || errors.Is(err, connlimit.ErrEvicted):
		return
	case isHTTP(err):
		answerHTTP(nc, err, secure)
		return
	case errors.Is(err, errForeign):
		return
	case err == connerr.ErrNoTLS || err == connerr.ErrTLSRequired && kind == protoMesh:
		connerr.Send(nc, err)
	}
	connerr.Linger(nc, maxLinger)
}

// peekedConn is a connection whose first byte has been read and is replayed by Read.
type peekedConn struct {
	net.Conn
	first    [1]byte
	replayed bool
	entry    *connlimit.Entry // touched on each read during protocol detection; then nil
}

// Unwrap returns the underlying connection. Reading from it before c has been read skips the first
// byte.
func (c *peekedConn) Unwrap() net.Conn { return c.Conn }

func (c *peekedConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

func (c *peekedConn) Read(b []byte) (int, error) {
	if c.replayed || len(b) == 0 {
		n, err := c.Conn.Read(b)
		if c.entry != nil && n > 0 {
			c.entry.Touch()
		}
		return n, err
	}
	c.replayed = true
	b[0] = c.first[0]
	return 1, nil
}
