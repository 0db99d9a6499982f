package mesh

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// Errors that end a connection or refuse one. Each has a code on the wire (in a goaway), so that
// errors.Is works with the same value on both sides. Both sides read the texts and what is added to
// them. So these name nodes, and say neither "the peer" nor "this node".
var (
	// ErrShutdown means that a node is stopping. Calls that it has accepted still finish.
	ErrShutdown = errors.New("transport: shutting down")
	// ErrProtocol means that the protocol does not allow the bytes received.
	ErrProtocol = errors.New("transport: protocol violation")
	// ErrVersion means that the peer speaks another protocol version.
	ErrVersion = errors.New("transport: protocol version mismatch")
	// ErrCluster means that the peer belongs to another cluster.
	ErrCluster = errors.New("transport: cluster name mismatch")
	// ErrGossipKey means that the two nodes have different gossip keys, or that one of them has
	// none.
	ErrGossipKey = errors.New("transport: gossip key mismatch")
	// ErrWrongPeer means that another node answers at this address than was expected.
	ErrWrongPeer = errors.New("transport: another node answers at this address")
	// ErrFrameTooLarge means that a frame exceeds the receiver's limit.
	ErrFrameTooLarge = errors.New("transport: frame too large")
	// ErrHandshakeTimeout means that no valid hello arrived in time.
	ErrHandshakeTimeout = errors.New("transport: handshake timed out")
	// ErrTooManyConns means that the peer has reached its limit of connections.
	ErrTooManyConns = errors.New("transport: too many connections")
	// ErrIdle means that the connection was unused for too long. The next call dials again.
	ErrIdle = errors.New("transport: connection idle for too long")
	// ErrPingFlood means that a peer sent far more pings than it can need.
	ErrPingFlood = errors.New("transport: too many pings")
	// ErrWindowOverflow means that a peer sent more bytes than it was granted, or granted more than
	// can be counted.
	ErrWindowOverflow = errors.New("transport: flow control window overflow")
)

// Errors on this side only.
var (
	// ErrClosed means that the connection, peer or endpoint is closed.
	ErrClosed = errors.New("transport: closed")
	// ErrStopped means that this process stopped before a call or stream had ended.
	ErrStopped = errors.New("transport: this side stopped first")
	// ErrBackoff means that the last dial failed a moment ago, and the next one has to wait.
	ErrBackoff = errors.New("transport: waiting before the next dial")
	// ErrWriteQueueFull means that the peer reads more slowly than this side writes.
	ErrWriteQueueFull = errors.New("transport: write queue full")
	// ErrTooManyCalls means that the connection has as many calls in flight as the peer accepts.
	ErrTooManyCalls = errors.New("transport: too many calls in flight")
	// ErrTooManyServed means that the peer has as many calls in flight as it accepts, over all its
	// connections.
	ErrTooManyServed = errors.New("transport: too many calls in flight at the node that was called")
	// ErrTooManyBytes means that request bodies on their way to the peer use all the memory that it
	// grants them.
	ErrTooManyBytes = errors.New("transport: too many bytes of requests in flight at the node that was called")
	// ErrBodyTooLarge means that a request, reply or message exceeds the limit of one of the sides.
	ErrBodyTooLarge = errors.New("transport: body too large")
	// ErrStreamEnded means that the other side has ended the stream.
	ErrStreamEnded = errors.New("transport: the stream has ended")
	// ErrSendClosed means that a message was sent after CloseSend.
	ErrSendClosed = errors.New("transport: no more can be sent on this stream")
	// ErrStalled means that the other side accepted no data for StallTimeout.
	ErrStalled = errors.New("transport: the other side has stopped taking data")
	// ErrSilent means that the peer did not answer a probe.
	ErrSilent = errors.New("transport: no sign of life from the peer")
	// ErrKeepalive means that the peer did not answer a ping in time.
	ErrKeepalive = errors.New("transport: no answer to a keepalive ping")
	// ErrDuplicateID means that a call reuses the id of one still in flight.
	ErrDuplicateID = fmt.Errorf("%w: duplicate call id", ErrProtocol)
	// ErrWrongSide means that a call has an id from the range that its receiver assigns.
	ErrWrongSide = fmt.Errorf("%w: call id of the wrong side", ErrProtocol)
	// ErrBodyLength means that a body's length differs from the declared one.
	ErrBodyLength = fmt.Errorf("%w: body of another length than declared", ErrProtocol)
	// ErrUnexpectedFrame means that a frame of this kind is not allowed at this point.
	ErrUnexpectedFrame = fmt.Errorf("%w: unexpected frame", ErrProtocol)
)

// reason is an error's code in a goaway. The numbers are part of the protocol: append only.
type reason uint64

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
}

// reasonOf returns the code of the first known error that err wraps. An error without a code of its
// own counts as a protocol violation.
func reasonOf(err error) reason {
	for i, known := range reasons {
		if errors.Is(err, known) {
			return reason(i)
		}
	}
	return 1
}

// err returns the error for a received code, with the peer's text.
func (r reason) err(text string) *RefusedError {
	known := ErrProtocol
	if r < reason(len(reasons)) {
		known = reasons[r]
	}
	return &RefusedError{Err: known, Text: text}
}

// RefusedError is the reason that a peer gave for ending a connection.
type RefusedError struct {
	Err  error  // one of the errors above
	Text string // the peer's words; may be empty
	By   string // the peer's name; empty if it is not known
}

// Error implements error.
func (e *RefusedError) Error() string {
	by := "the peer"
	if e.By != "" {
		by = strconv.Quote(e.By)
	}
	if e.Text == "" {
		return fmt.Sprintf("%v (said by %s)", e.Err, by)
	}
	if detail, ok := strings.CutPrefix(e.Text, e.Err.Error()); ok {
		return fmt.Sprintf("%v%s (said by %s)", e.Err, detail, by)
	}
	return fmt.Sprintf("%v (%s says: %s)", e.Err, by, e.Text)
}

// Unwrap returns the named error.
func (e *RefusedError) Unwrap() error { return e.Err }

// CallError says why a call got no reply.
type CallError struct {
	Unsent bool // the peer cannot have executed the call
	Err    error
}

// Error implements error.
func (e *CallError) Error() string {
	if e.Unsent {
		return e.Err.Error() + " (not sent)"
	}
	return e.Err.Error() + " (outcome unknown)"
}

// Unwrap returns the cause.
func (e *CallError) Unwrap() error { return e.Err }

// IsUnsent reports whether err means that the peer cannot have executed the call. Sending the call
// again, even elsewhere, is then safe for every method.
func IsUnsent(err error) bool {
	var ce *CallError
	return errors.As(err, &ce) && ce.Unsent
}

func unsent(err error) error { return &CallError{Unsent: true, Err: err} }
