package mesh

import (
	"errors"
	"net"
	"time"
)

// firstOfTLS is the first byte of a TLS stream. It begins a handshake record.
const firstOfTLS = 0x16

// tell reads the beginning of a new stream and returns its kind. It uses the first byte or, with
// TLS, a handshake. The returned stream still contains that byte. An error says why the stream must
// be refused whatever its kind is. The returned stream is then the one on which the peer can be
// told the reason.
func (h *StreamHandlers) tell(nc net.Conn, stranger *Stranger) (stream net.Conn, kind StreamKind, err error) {
	var first [1]byte
	_ = nc.SetReadDeadline(time.Now().Add(firstByteTimeout))
	n, _ := nc.Read(first[:])
	_ = nc.SetReadDeadline(time.Time{})
	if n == 0 {
		return nc, StreamUnknown, ErrSaidNothing
	}
	stranger.Touch()
	kind = Classify(first[0])
	whole := &prefixed{Conn: nc, first: first, stranger: stranger}
	defer func() { whole.stranger = nil }()
	switch {
	case kind == StreamUnknown:
		return nc, kind, foreign(nc, first[0])
	case h.TLS == nil && kind == StreamTLS:
		return whole, kind, ErrNoTLS
	case h.TLS == nil:
		return whole, kind, nil
	case kind != StreamTLS:
		return whole, kind, ErrTLSRequired
	}
	return h.TLS.accept(whole)
}

// explain tells a stranger why the port refuses its stream, if the stranger can understand that. A
// peer that expects a mesh reads a goaway. A peer that expects TLS notices that there is none. An
// HTTP client gets an HTTP answer. In a TLS handshake, package tls has already sent its own alert.
func explain(nc net.Conn, kind StreamKind, err error, secure bool) {
	switch {
	case err == ErrSaidNothing || err == ErrNotTaken || errors.Is(err, ErrCrowded):
		return
	case isHTTP(err):
		answerHTTP(nc, err, secure)
		return
	case errors.Is(err, ErrForeign):
		return
	case err == ErrNoTLS || err == ErrTLSRequired && kind == StreamMesh:
		refuse(nc, err)
	}
	linger(nc)
}
