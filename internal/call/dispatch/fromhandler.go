package dispatch

import (
	"context"
	"maps"

	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/rpc"
)

// MarkFromHandler returns the metadata to send with a call, which has callid.FromHandlerKey if the call must not
// reach an entity's method. It fails if the declaration shows that it would, because the sender of a one-way call
// does not learn of a server's refusal.
func MarkFromHandler(ctx context.Context, call *rpc.Call) (map[string]string, error) {
	if call.Dest.Kind != rpc.ToKey || call.Spec.IsStream() || !rpcstate.OfCall(call).FromHandler(ctx) {
		return call.Metadata, nil
	} else if rpcstate.OfSpec(call.Spec).Mailbox {
		return nil, MarkNotExecuted(rpc.Errorf(rpc.FailedPrecondition, callid.OnlyQueries, call.Spec.Name()), true)
	}
	marked := map[string]string{callid.FromHandlerKey: ""}
	maps.Copy(marked, call.Metadata)
	return marked, nil
}
