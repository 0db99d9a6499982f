package maintenance

import (
	"cmp"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/entity/internal/kernel/runtime"
	"github.com/meshnode/meshnode/entity/internal/maintenance/importer"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/rpc"
)

func (m *Kind) importPart(r runtime.SystemRun, request any) (any, error) {
	req := request.(*importer.Request)
	if !req.DryRun && m.loggedImport.Swap(req.Import) != req.Import {
		log := m.kind.Node().Logger()
		log.Info().Str("kind", m.kind.Name()).Str("by", cmp.Or(r.Info().Caller.Name, "an operator")).Bool("replace", req.Replace).
			Msg("importing entities")
	}
	for _, t := range req.Timers {
		if err := runtime.CheckTimerName(t.Name); err != nil {
			return nil, err
		}
	}
	if _, err := r.Version(r); err != nil { // The store must have the timers of the earlier calls.
		return nil, err
	}
	target := importer.Entity{
		Kind:    m.cfg.Describe(),
		Key:     r.Key(),
		Stored:  r.Input().State,
		Store:   m.kind.Store(),
		Initial: m.kind.NewState,
		Index:   func(s backend.Snapshot) (backend.State, []store.IndexEntry, error) { return m.indexImported(r, s) },
	}
	outcome, effects, err := target.Apply(r.Call(), req)
	if err != nil {
		return nil, err
	}
	if schema := effects.State.Schema; schema > r.Input().Schema && m.kind.RolloutForbids(schema) {
		return nil, rpc.Errorf(rpc.FailedPrecondition, "%s", m.kind.WhyRolloutForbids())
	}
	if !req.DryRun {
		r.Replace(effects)
	}
	return &outcome, nil
}

// indexImported also rejects unknown fields, with which no handler could write the entity. An older schema may have them.
func (m *Kind) indexImported(r runtime.SystemRun, s backend.Snapshot) (backend.State, []store.IndexEntry, error) {
	if m.cfg.CheckEdit != nil && s.Schema == m.kind.Declaration().Schema {
		if _, invalid := m.cfg.CheckEdit(s.Data); invalid != nil {
			return s.State, nil, rpc.Errorf(rpc.InvalidArgument, "it %s", invalid.Message)
		}
	}
	return r.IndexState(s)
}
