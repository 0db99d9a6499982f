package connerr

import (
	"errors"
	"io"
	"net"
	"time"

	"github.com/meshnode/meshnode/transport/wire"
)

// SendTimeout limits each step of a rejection: naming a foreign protocol, sending, and lingering.
const SendTimeout = time.Second

// reasons maps goaway codes to errors. The codes are part of the protocol: append only.
var reasons = [...]error{
	0:  ErrShutdown,
	1:  ErrProtocol,
	2:  ErrVersion,
	3:  ErrCluster,
	4:  ErrGossipKey,
	5:  ErrWrongPeer,
	6:  ErrFrameTooLarge,
	7:  ErrHandshakeTimeout,
	8:  ErrTooManyConns,
	9:  ErrIdle,
	10: ErrPingFlood,
	11: ErrWindowOverflow,
	12: ErrTLSRequired,
	13: ErrNoTLS,
	14: ErrCertificateName,
	15: ErrCertificateUse,
	16: ErrCertificateExpired,
	17: ErrSecretChanged,
}

// Code returns the goaway code of the first known error that err wraps, or else that of
// ErrProtocol.
func Code(err error) uint64 {
	for i, known := range reasons {
		if errors.Is(err, known) {
			return uint64(i)
		}
	}
	return 1
}

// FromCode returns the error for a received goaway. An unknown code means ErrProtocol.
func FromCode(code uint64, text string) *RefusedError {
	known := ErrProtocol
	if code < uint64(len(reasons)) {
		known = reasons[code]
	}
	return &RefusedError{Err: known, Text: text}
}

// Send tries to write a goaway frame with reason to nc, which must not have carried any calls.
func Send(nc net.Conn, reason error) {
	buf, at := wire.Begin(nil)
	buf = wire.AppendGoAway(buf, 0, Code(reason))
	_ = nc.SetWriteDeadline(time.Now().Add(SendTimeout))
	_, _ = nc.Write(wire.End(append(buf, reason.Error()...), at))
}

// Linger half-closes a rejected connection and discards up to limit bytes from it. Closing with
// unread data would cause a TCP reset, which could destroy the reason before the peer reads it.
func Linger(nc net.Conn, limit int64) {
	if half, ok := nc.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite()
	}
	_ = nc.SetReadDeadline(time.Now().Add(SendTimeout))
	_, _ = io.CopyN(io.Discard, nc, limit)
}
