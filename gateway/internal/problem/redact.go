package problem

import (
	"strings"

	"github.com/meshnode/meshnode/internal/call/httpstatus"
	"github.com/meshnode/meshnode/rpc"
)

// Redact returns err as a user may see it. It removes the text and data, unless the gateway or a handler has
// rejected the request itself. Other errors may name nodes and addresses, or quote exceptions and the store.
func Redact(err error) error {
	failed, ok := FromCall(err).(*CallError)
	if !ok {
		return err
	}
	e := *failed.Err
	rejected := outcomeOf(&e) == OutcomeAnswered && httpstatus.Of(&e) < httpstatus.ClientClosed && e.Code != rpc.NotOwner
	switch {
	case !rejected && e.Code == rpc.PermissionDenied:
		e.Message = "this user may not use this method with this key"
		e.Detail = nil
	case !rejected:
		e.Message = ""
		e.Detail = nil
	case e.Code == rpc.Aborted && e.RetryAfter == rpc.NeverRetry: // a broken streamed reply quotes the transport's error
		e.Message = ""
	case e.Code == rpc.ResourceExhausted && strings.Contains(e.Message, "node "): // a handler has passed on a node's overload
		e.Message = ""
	}
	return &CallError{&e}
}
