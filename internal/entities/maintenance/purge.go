package maintenance

import (
	"context"
	"errors"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/kernel/backend"
	"github.com/meshnode/meshnode/internal/entities/kernel/runtime"
	"github.com/meshnode/meshnode/internal/entities/maintenance/purge"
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

func deleteTimer(r *runtime.Run, req any) (any, error) {
	return new(struct{}), r.SetTimer(backend.Timer{Name: req.(*entityrpc.TimerRequest).Name})
}
