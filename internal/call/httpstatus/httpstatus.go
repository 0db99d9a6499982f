// Package httpstatus converts between HTTP statuses and the errors of calls. Several statuses share one
// code, so an error can also carry its exact status from an app to an HTTP caller.
package httpstatus

import (
	"net/http"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/rpc"
)

// ClientClosed is the status of a call that its client canceled. The client has usually
// disconnected, so it mostly appears in metrics.
const ClientClosed = 499

// Errorf returns an error with the code of status. If status is 400 to 599, Of returns it.
func Errorf(status int, format string, args ...any) *rpc.Error {
	e := rpc.Errorf(CodeOf(status), format, args...)
	if isError(status) && status != ofCode(e.Code) {
		rpcstate.OfError(e).HTTPStatus = uint16(status)
	}
	return e
}

// Of returns the HTTP status of e. It ignores an exact status that contradicts the code, which an
// interceptor may have changed.
func Of(e *rpc.Error) int {
	if status := int(rpcstate.OfError(e).HTTPStatus); isError(status) && CodeOf(status) == e.Code {
		return status
	}
	return ofCode(e.Code)
}

func isError(status int) bool { return status >= 400 && status <= 599 }

// CodeOf maps an HTTP error status to an RPC error code.
func CodeOf(status int) rpc.Code {
	for _, code := range dispatch.Codes() {
		if code != rpc.NotOwner && ofCode(code) == status {
			return code
		}
	}
	switch {
	case status == http.StatusRequestTimeout:
		return rpc.DeadlineExceeded
	case status == http.StatusRequestEntityTooLarge:
		return rpc.ResourceExhausted
	case status == http.StatusBadGateway:
		return rpc.Unavailable
	case status >= 400 && status < 500:
		return rpc.InvalidArgument
	}
	return rpc.Internal
}

func ofCode(code rpc.Code) int {
	switch code {
	case rpc.OK:
		return http.StatusOK
	case rpc.Canceled:
		return ClientClosed
	case rpc.InvalidArgument:
		return http.StatusBadRequest
	case rpc.DeadlineExceeded:
		return http.StatusGatewayTimeout
	case rpc.NotFound:
		return http.StatusNotFound
	case rpc.AlreadyExists, rpc.Aborted:
		return http.StatusConflict
	case rpc.PermissionDenied:
		return http.StatusForbidden
	case rpc.ResourceExhausted:
		return http.StatusTooManyRequests
	case rpc.FailedPrecondition:
		return http.StatusPreconditionFailed
	case rpc.Unimplemented:
		return http.StatusNotImplemented
	case rpc.Unavailable:
		return http.StatusServiceUnavailable
	case rpc.Unauthenticated:
		return http.StatusUnauthorized
	case rpc.NotOwner:
		return http.StatusMisdirectedRequest
	}
	return http.StatusInternalServerError
}
