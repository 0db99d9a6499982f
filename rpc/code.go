package rpc

import (
	"context"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/internal/call/rpcstate"
)

// Code is the status of a call. The values are part of the wire protocol, and match gRPC's where it
// has the same code. Code implements error, so errors.Is(err, NotFound) works.
type Code uint64

// The status codes.
const (
	OK                 Code = 0
	Canceled           Code = 1  // the caller cancelled the call
	InvalidArgument    Code = 3  // the request is invalid regardless of state
	DeadlineExceeded   Code = 4  // the deadline expired
	NotFound           Code = 5  // the requested item does not exist
	AlreadyExists      Code = 6  // the item to be created exists already
	PermissionDenied   Code = 7  // the caller lacks the permission
	ResourceExhausted  Code = 8  // a limit or quota is reached
	FailedPrecondition Code = 9  // the current state does not allow it
	Aborted            Code = 10 // a streamed reply broke off, and nothing was committed
	Unimplemented      Code = 12 // the node serves no such method
	Internal           Code = 13 // the handler failed
	Unavailable        Code = 14 // no node could be reached; retry later
	Unauthenticated    Code = 16 // the caller's identity is not known
	NotOwner           Code = 17 // the node does not own the key; not executed
)

var codeNames = map[Code]string{
	OK: "OK", Canceled: "Canceled", InvalidArgument: "InvalidArgument",
	DeadlineExceeded: "DeadlineExceeded", NotFound: "NotFound",
	AlreadyExists: "AlreadyExists", PermissionDenied: "PermissionDenied",
	ResourceExhausted: "ResourceExhausted", FailedPrecondition: "FailedPrecondition", Aborted: "Aborted",
	Unimplemented: "Unimplemented", Internal: "Internal", Unavailable: "Unavailable",
	Unauthenticated: "Unauthenticated", NotOwner: "NotOwner",
}

// String returns the code's name, or Code(n) for a number that this version does not know.
func (c Code) String() string {
	if name, ok := codeNames[c]; ok {
		return name
	}
	return fmt.Sprintf("Code(%d)", uint64(c))
}

// Error implements error.
func (c Code) Error() string { return c.String() }

// Error describes why a call failed. It is the same on both sides of the connection.
type Error struct {
	Code    Code
	Message string // human-readable
	Detail  []byte // application-defined; may be nil
	// RetryAfter is how long to wait before a retry. 0 means unspecified, and NeverRetry forbids
	// retries. It is sent with millisecond precision.
	RetryAfter time.Duration

	errorState
}

// Errorf returns an *Error with code and a formatted message. It does not support %w in format,
// because causes are not sent to the caller.
func Errorf(code Code, format string, args ...any) *Error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...)}
}

// After returns a copy of e with RetryAfter set. Handlers use it to tell callers when to retry:
//
//	return nil, rpc.Errorf(rpc.Unavailable, "the shard is loading").After(time.Second)
func (e *Error) After(d time.Duration) *Error {
	later := *e
	later.RetryAfter, rpcstate.OfError(&later).Unanswered = d, false
	return &later
}

// Error implements error. It returns the code's name and the message.
func (e *Error) Error() string {
	if e.Message == "" {
		return e.Code.String()
	}
	return e.Code.String() + ": " + e.Message
}

// Is makes errors.Is work with codes and with the errors of package context.
func (e *Error) Is(target error) bool {
	switch target {
	case context.Canceled:
		return e.Code == Canceled
	case context.DeadlineExceeded:
		return e.Code == DeadlineExceeded
	}
	if target != nil && target == rpcstate.OfError(e).Original {
		return true
	}
	code, ok := target.(Code)
	return ok && code == e.Code
}
