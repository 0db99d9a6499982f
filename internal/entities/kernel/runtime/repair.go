package runtime

import (
	"context"
	"errors"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/kernel/backend"
	"github.com/meshnode/meshnode/internal/entities/maintenance/purge"
	"github.com/meshnode/meshnode/internal/entities/maintenance/stateedit"
	"github.com/meshnode/meshnode/rpc"
)

// This file is the runtime's side of the packages purge and stateedit.

func (k *Kind) purge(ctx context.Context, req *entityrpc.PurgeRequest) (*entityrpc.Purged, error) {
	c := &call{kind: k}
	if err := k.admit(ctx, &c.Call); err != nil {
		return nil, err
	}
	p := purge.Purge{Entity: c.entityID(), Store: k.host.store, Retention: k.host.retention}
	p.Delete = func(ctx context.Context) error {
		_, err := entityrpc.Delete(k.cfg.Name).Call(ctx, dispatch.IsolatedCaller{Caller: k.node}, nil, rpc.Key(c.Key), rpc.Timeout(k.host.env.CallTimeout))
		return err
	}
	missing := c.readExisting(func(backend.Snapshot) {})
	if missing != nil && !errors.Is(missing, rpc.NotFound) {
		return nil, missing
	}
	run := p.Run
	if req.DryRun {
		run = p.Preview
	}
	counts, err := run(ctx)
	if err != nil {
		e := rpc.AsError(err)
		return nil, rpc.Errorf(e.Code, "the purge of %s is incomplete, and can be repeated: %s", c, e.Message)
	}
	counts.Existed = missing == nil
	if !req.DryRun {
		k.log.Info().Str("caller", c.Info.Caller.Name).Str("key", c.Key).Interface("erased", counts).Msg("admin purged an entity")
	}
	return &counts, nil
}

func (k *Kind) edit(r *Run, request any) (any, error) {
	req := request.(*entityrpc.EditRequest)
	if err := k.checkEditable(r, req.Version); err != nil {
		return nil, err
	}
	data, err := stateedit.Apply(r.input.Data, r.input.Schema, []byte(req.State), k.cfg.CheckEdit)
	if err != nil {
		return nil, rpc.Errorf(rpc.InvalidArgument, "invalid state for %s: %v", r.call, err)
	}
	edited := backend.State{Data: data, Schema: r.input.Schema}
	state, entries, err := r.indexState(backend.Snapshot{State: edited, Version: r.input.Version})
	// An app without an SDK needs IndexState only for its indexes.
	isUnserved := errors.Is(err, rpc.Unimplemented) || errors.Is(err, rpc.NotFound)
	switch {
	case err == nil:
	case isUnserved && len(k.declared.Load().Indexes) == 0:
		state = edited
	case dispatch.IsTransient(rpc.CodeOf(err)):
		return nil, err
	default:
		return nil, rpc.Errorf(rpc.InvalidArgument, "the app rejects this state for %s: %s", r.call, rpc.AsError(err).Message)
	}
	return new(struct{}), r.SetState(state, entries)
}

func (k *Kind) checkEditable(r *Run, expected uint64) error {
	version, err := r.Version(r)
	schema := k.declared.Load().Schema
	var reason string
	switch {
	case err != nil:
		return err
	case k.cfg.Workflow:
		reason = "it is a run of a workflow; retry, signal or cancel it"
	case !k.cfg.Durable:
		reason = "it is in memory, and has no version; change it with a method"
	case r.input.Data == nil:
		reason = "it does not exist"
	case version != expected:
		reason = "it has changed since you read it; read it again, and repeat your edit"
	case schema != 0 && r.input.Schema == 0:
		reason = "it has no state of its own yet; change it with a method"
	case schema != 0 && r.input.Schema != schema:
		reason = "its schema is not that of the app; finish the deploy, and run 'meshnode entity migrate'"
	default:
		return nil
	}
	return rpc.Errorf(rpc.FailedPrecondition, "%s cannot be edited: %s", r.call, reason)
}
