package rpcwire

import (
	"context"
	"errors"
	"net"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/mesh"
)

// IsTooLarge reports whether a request exceeds the size that the peer accepts. An error that the peer
// itself reports about a frame does not count.
func IsTooLarge(err error) bool {
	var ce *mesh.CallError
	return errors.As(err, &ce) && ce.Err == mesh.ErrBodyTooLarge
}

// Cause removes the note on whether a call was sent, because none was.
func Cause(err error) error {
	var ce *mesh.CallError
	if errors.As(err, &ce) {
		return ce.Err
	}
	return err
}

// IsDeadline reports whether err means that the call's own deadline has passed. It compares and does
// not unwrap, because a timeout of a dial is not the call's deadline.
func IsDeadline(err error) bool {
	var ce *mesh.CallError
	return err == context.DeadlineExceeded || errors.As(err, &ce) && ce.Err == context.DeadlineExceeded
}

// ErrorOf returns the error that a reply carries.
func ErrorOf(reply *mesh.Reply) *rpc.Error {
	e := &rpc.Error{Code: rpc.Code(reply.Code), Message: string(reply.Meta.Message)}
	if len(reply.Body) > 0 {
		e.Detail = append([]byte(nil), reply.Body...)
	}
	e.RetryAfter = dispatch.RetryAfterOf(reply.Meta.Pushback)
	return e
}

// RequestTooLong returns the error of a request that is longer than a peer accepts. Both lengths are in
// bytes, before compression.
func RequestTooLong(spec *rpc.Spec, length, limit int, peer string) *rpc.Error {
	return rpc.Errorf(rpc.ResourceExhausted, "the request of %s (%d bytes) exceeds the limit of %d bytes for calls to %s",
		spec.Name(), length, limit, peer).After(rpc.NeverRetry)
}

// BrokenByPeer reports whether err, of a call with an unknown outcome, means that the process
// serving it ended the connection. It is false for a process that leaves, which announces that
// first. It is also false for one that is silent or cut off, which does not end the connection.
func BrokenByPeer(err error) bool {
	return LossOf(err) == BrokeInFlight && !errors.Is(err, mesh.ErrKeepalive) && !IsTimeout(err)
}

// IsTimeout reports whether err means that nothing came in time.
func IsTimeout(err error) bool {
	var timed net.Error
	return errors.Is(err, transport.ErrHandshakeTimeout) || errors.As(err, &timed) && timed.Timeout()
}

// MarkOutcomeUnknown marks an error that leaves open whether a method was executed: it must not be called
// again, unless it is idempotent. Otherwise, if a handler made the call and returned the error, its
// own caller would repeat it, and with it the method.
func MarkOutcomeUnknown(spec *rpc.Spec, e *rpc.Error) *rpc.Error {
	if e.Code != rpc.Unavailable || e.RetryAfter != 0 || spec.Idempotent() {
		return e
	}
	return dispatch.MarkUnanswered(e)
}

// Loss is how an attempt lost its peer.
type Loss uint8

const (
	NotLost       Loss = iota
	NoConnection       // there was no connection, and none could be made
	BrokeInFlight      // the connection ended while the call was in flight
	Unresponsive       // the connection is there, but the peer did not answer a probe
)

// LossOf returns how the peer was lost. It is notLost if the peer answers but does not accept the
// call.
func LossOf(err error) Loss {
	var call *mesh.CallError
	switch {
	case !errors.As(err, &call), call.Err == mesh.ErrClosed:
		return NotLost // ErrClosed: this node closed the connection, because the member is gone
	case call.Err == mesh.ErrUnresponsive:
		return Unresponsive
	}
	for _, alive := range []error{
		transport.ErrShutdown, mesh.ErrStopped, transport.ErrIdle, mesh.ErrTooManyCalls, mesh.ErrTooManyServed,
		mesh.ErrTooManyBytes, transport.ErrTooManyConns, mesh.ErrWriteQueueFull,
		mesh.ErrBodyTooLarge, mesh.ErrStalled,
	} {
		if errors.Is(err, alive) {
			return NotLost
		}
	}
	if errors.Is(err, mesh.ErrClosed) {
		return BrokeInFlight
	}
	return NoConnection
}
