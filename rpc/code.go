package rpc

import (
	"context"
	"fmt"
	"time"
)

// Code is the status of a call. The numbers are sent over the network. Codes that gRPC has too have
// gRPC's numbers. A Code is an error, so errors.Is(err, NotFound) works.
type Code uint64

// The codes.
const (
	OK                 Code = 0
	Canceled           Code = 1  // the caller cancelled the call
	InvalidArgument    Code = 3  // the request is wrong, whatever the state
	DeadlineExceeded   Code = 4  // no answer within the deadline, or the handler said so
	NotFound           Code = 5  // the requested item does not exist
	AlreadyExists      Code = 6  // the item to be created exists already
	PermissionDenied   Code = 7  // the caller lacks the permission
	ResourceExhausted  Code = 8  // a limit or quota is reached
	FailedPrecondition Code = 9  // the current state does not allow it
	Unimplemented      Code = 12 // the node serves no such method
	Internal           Code = 13 // the handler failed
	Unavailable        Code = 14 // no node could be reached; try again
	Unauthenticated    Code = 16 // the caller's identity is not known
	NotOwner           Code = 17 // the node does not own the key; not executed
)

var codeNames = map[Code]string{
	OK: "OK", Canceled: "Canceled", InvalidArgument: "InvalidArgument",
	DeadlineExceeded: "DeadlineExceeded", NotFound: "NotFound",
	AlreadyExists: "AlreadyExists", PermissionDenied: "PermissionDenied",
	ResourceExhausted: "ResourceExhausted", FailedPrecondition: "FailedPrecondition",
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

// Codes returns all codes in the order of their numbers.
func Codes() []Code {
	return []Code{
		OK, Canceled, InvalidArgument, DeadlineExceeded, NotFound, AlreadyExists,
		PermissionDenied, ResourceExhausted, FailedPrecondition, Unimplemented,
		Internal, Unavailable, Unauthenticated, NotOwner,
	}
}

// Error describes why a call failed. It is the same on both sides of the connection.
type Error struct {
	Code    Code
	Message string // for people
	Detail  []byte // for programs: whatever handler and caller agreed on; may be nil
	// RetryAfter is how long to wait before another try. 0 means that the handler made no
	// statement, and NeverRetry that there should be no other try. It travels in milliseconds.
	RetryAfter time.Duration

	notExecuted bool // see NotExecuted
	unanswered  bool // see MarkUnanswered
}

// Errorf returns an *Error with code and a formatted message. It does not wrap the operand of a %w
// in format, because causes are not sent to the caller.
func Errorf(code Code, format string, args ...any) *Error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...)}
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
	code, ok := target.(Code)
	return ok && code == e.Code
}
