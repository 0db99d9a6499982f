package mux

import (
	"errors"
	"fmt"

	"github.com/meshnode/meshnode/transport/internal/connerr"
)

// Errors of calls and streams. Package transport documents them.
var (
	ErrClosed         = errors.New("transport: closed")
	ErrStopped        = errors.New("transport: this endpoint stopped before the call completed")
	ErrBackoff        = errors.New("transport: waiting before the next dial")
	ErrWriteQueueFull = errors.New("transport: write queue full")
	ErrTooManyCalls   = errors.New("transport: too many calls in flight")
	ErrTooManyStreams = errors.New("transport: too many open streams")
	ErrTooManyServed  = errors.New("transport: too many calls in flight at the node that was called")
	ErrTooManyBytes   = errors.New("transport: too many bytes of requests in flight at the node that was called, whose limit is transport.Limits.MaxIncomplete")
	ErrBodyTooLarge   = errors.New("transport: body too large")
	ErrStreamEnded    = errors.New("transport: stream closed")
	ErrSendClosed     = errors.New("transport: the stream is closed for sending")
	ErrStalled        = errors.New("transport: stream stalled: the peer is not reading")
	ErrUnresponsive   = errors.New("transport: peer is unresponsive")
	ErrKeepalive      = errors.New("transport: no answer to a keepalive ping")
	errNoStatus       = errors.New("transport: a stream has a status only on the caller's side, after Recv has returned io.EOF")
	// ErrHandshake means that a dial has connected, but the handshake has failed.
	ErrHandshake = errors.New("handshake")
	// errDuplicateID means that a call's ID is not greater than that of the previous call.
	errDuplicateID = fmt.Errorf("%w: duplicate call id", connerr.ErrProtocol)
	// errWrongSide means that a call's ID has the parity that its receiver uses.
	errWrongSide       = fmt.Errorf("%w: call id of the wrong side", connerr.ErrProtocol)
	errBodyLength      = fmt.Errorf("%w: the body's length differs from the declared length", connerr.ErrProtocol)
	errUnexpectedFrame = fmt.Errorf("%w: unexpected frame", connerr.ErrProtocol)
)

// CallError says why a call got no reply.
type CallError struct {
	Unsent bool // the peer cannot have executed the call
	Err    error
	// Abandoned is set if the call was Retriable, and is not Unsent.
	Abandoned *Abandoned
}

func (e *CallError) Error() string {
	if e.Unsent {
		return e.Err.Error() + " (not sent)"
	}
	return e.Err.Error() + " (outcome unknown)"
}

func (e *CallError) Unwrap() error { return e.Err }

// IsUnsent reports whether err means that the peer cannot have executed the call. Sending the call
// again, even elsewhere, is then safe for every method.
func IsUnsent(err error) bool {
	var ce *CallError
	return errors.As(err, &ce) && ce.Unsent
}

func unsent(err error) error { return &CallError{Unsent: true, Err: err} }

// maxReasonText limits how much of a goaway's text is kept, in bytes.
const maxReasonText = 200

// printable sanitizes a peer's text for logs: it keeps up to maxReasonText printable ASCII
// characters.
func printable(b []byte) string {
	clean := make([]byte, 0, min(len(b), maxReasonText))
	for _, ch := range b {
		if len(clean) == maxReasonText {
			break
		}
		if ch >= ' ' && ch <= '~' {
			clean = append(clean, ch)
		}
	}
	return string(clean)
}
