package maintenance

import (
	"context"
	"errors"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/kernel/backend"
	"github.com/meshnode/meshnode/internal/entities/kernel/runtime"
	"github.com/meshnode/meshnode/internal/entities/maintenance/purge"
	"github.com/meshnode/meshnode/internal/entities/maintenance/stateedit"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

func (m *Kind) purge(ctx context.Context, req *entityrpc.PurgeRequest) (*entityrpc.Purged, error) {
	c, err := m.kind.Admit(ctx)
	if err != nil {
		return nil, err
	}
	p := purge.Purge{Entity: store.EntityID{Kind: m.kind.Name(), Key: c.Key}, Store: m.kind.Store(), Retention: m.kind.Retention()}
	p.Delete = func(ctx context.Context) error {
		_, err := entityrpc.Delete(m.kind.Name()).Call(ctx, dispatch.IsolatedCaller{Caller: m.kind.Node()}, nil, rpc.Key(c.Key), rpc.Timeout(m.kind.Env().CallTimeout))
		return err
	}
	missing := m.readExisting(c, func(backend.Snapshot) {})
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
		return nil, rpc.Errorf(e.Code, "the purge of %s %.128q is incomplete, and can be repeated: %s", m.kind.Name(), c.Key, e.Message)
	}
	counts.Existed = missing == nil
	if !req.DryRun {
		m.kind.Log().Info().Str("caller", c.Info.Caller.Name).Str("key", c.Key).Interface("erased", counts).Msg("admin purged an entity")
	}
	return &counts, nil
}

func (m *Kind) edit(r runtime.SystemRun, request any) (any, error) {
	req := request.(*entityrpc.EditRequest)
	if err := m.checkEditable(r, req.Version); err != nil {
		return nil, err
	}
	data, err := stateedit.Apply(r.Input().Data, r.Input().Schema, []byte(req.State), m.cfg.CheckEdit)
	if err != nil {
		return nil, rpc.Errorf(rpc.InvalidArgument, "invalid state for %s: %v", r, err)
	}
	edited := backend.State{Data: data, Schema: r.Input().Schema}
	state, entries, err := r.IndexState(backend.Snapshot{State: edited, Version: r.Input().Version})
	// An app without an SDK needs IndexState only for its indexes.
	isUnserved := errors.Is(err, rpc.Unimplemented) || errors.Is(err, rpc.NotFound)
	switch {
	case err == nil:
	case isUnserved && len(m.kind.Declaration().Indexes) == 0:
		state = edited
	case dispatch.IsTransient(rpc.CodeOf(err)):
		return nil, err
	default:
		return nil, rpc.Errorf(rpc.InvalidArgument, "the app rejects this state for %s: %s", r, rpc.AsError(err).Message)
	}
	return new(struct{}), r.SetState(state, entries)
}

func (m *Kind) checkEditable(r runtime.SystemRun, expected uint64) error {
	version, err := r.Version(r)
	schema := m.kind.Declaration().Schema
	var reason string
	switch {
	case err != nil:
		return err
	case m.cfg.Describe().Workflow:
		reason = "it is a run of a workflow; retry, signal or cancel it"
	case !m.kind.Durable():
		reason = "it is in memory, and has no version; change it with a method"
	case r.Input().Data == nil:
		reason = "it does not exist"
	case version != expected:
		reason = "it has changed since you read it; read it again, and repeat your edit"
	case schema != 0 && r.Input().Schema == 0:
		reason = "it has no state of its own yet; change it with a method"
	case schema != 0 && r.Input().Schema != schema:
		reason = "its schema is not that of the app; finish the deploy, and run 'meshnode entity migrate'"
	default:
		return nil
	}
	return rpc.Errorf(rpc.FailedPrecondition, "%s cannot be edited: %s", r, reason)
}

func deleteTimer(r *runtime.Run, req any) (any, error) {
	return new(struct{}), r.SetTimer(backend.Timer{Name: req.(*entityrpc.TimerRequest).Name})
}
