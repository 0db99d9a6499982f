package client

import (
	"context"
	"errors"
	"time"

	"github.com/meshnode/meshnode/internal/call/forward"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/rpc"
)

// forward asks the contact node to send the call to its destination.
func (c *core) forward(ctx context.Context, call *rpc.Call, deadline time.Time) error {
	served, _ := rpc.InfoFrom(ctx)
	sender := forward.Sender{Caller: c, IDs: c.caller.IDs(), Limit: c.codec.EncodeLimit()}
	a, err := sender.Send(ctx, call, rpcwire.PriorityOf(call, served), deadline)
	if err != nil || call.OneWay {
		return err
	}
	if call.Reply, err = call.Spec.Reply().Decode(a.Body); err != nil {
		return rpc.Errorf(rpc.Internal, "reply of %s: %v", call.Spec.Name(), err)
	}
	return nil
}

func (c *core) Targets(ctx context.Context, dest rpc.Dest) ([]string, error) {
	switch dest.Kind {
	case rpc.ToAll:
		return c.liveMembers(ctx, dest.Service)
	case rpc.ToOwners:
		reply, err := adminrpc.Owner.Call(ctx, c, &adminrpc.OwnerRequest{Keys: []string{dest.Key}, N: dest.N, Service: dest.Service})
		if errors.Is(err, rpc.NotFound) { // no member currently serves the service
			return nil, rpc.Errorf(rpc.Unavailable, "%s", rpc.AsError(err).Message)
		}
		if err != nil {
			return nil, err
		}
		if len(reply.Owners) != 1 || len(reply.Owners[0].Owners) == 0 {
			return nil, rpc.Errorf(rpc.Unavailable, "the node knows no owner of the key")
		}
		return reply.Owners[0].Owners, nil
	}
	return nil, rpc.Errorf(rpc.InvalidArgument, "not a multi-node destination")
}

func (c *core) liveMembers(ctx context.Context, service string) ([]string, error) {
	reply, err := admin.Members.Call(ctx, c, &admin.MembersRequest{Service: service})
	if err != nil {
		return nil, err
	}
	var names []string
	for _, m := range reply.Members {
		if m.State == "alive" || m.State == "suspect" {
			names = append(names, m.Name)
		}
	}
	if len(names) == 0 {
		return nil, rpc.Errorf(rpc.Unavailable, "no live member serves %.128q", service)
	}
	return names, nil
}
