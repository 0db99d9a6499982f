package runtime

import (
	"cmp"
	"sync/atomic"

	"github.com/meshnode/meshnode/internal/entities/kernel/backend"
	"github.com/meshnode/meshnode/internal/entities/maintenance/importer"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// This file is the runtime's side of package importer.

func (k *Kind) importMethod() *Method {
	var logged atomic.Uint64 // the latest importer.Request.Import
	return &Method{
		Spec:     importer.Method(k.cfg.Name).Spec(),
		NewReply: func() any { return new(importer.Outcome) },
		isImport: true,
		Handle: func(r *Run, request any) (any, error) {
			req := request.(*importer.Request)
			if !req.DryRun && logged.Swap(req.Import) != req.Import {
				log := k.node.Logger()
				log.Info().Str("kind", k.cfg.Name).Str("by", cmp.Or(r.Info().Caller.Name, "an operator")).Bool("replace", req.Replace).
					Msg("importing entities")
			}
			return r.importPart(req)
		},
	}
}

func (r *Run) importPart(req *importer.Request) (*importer.Outcome, error) {
	k := r.call.kind
	for _, t := range req.Timers {
		if err := CheckTimerName(t.Name); err != nil {
			return nil, err
		}
	}
	if _, err := r.Version(r); err != nil { // The store must have the timers of the earlier calls.
		return nil, err
	}
	target := importer.Entity{
		Kind:    k.Describe(),
		Key:     r.Key(),
		Stored:  r.input.State,
		Store:   k.host.store,
		Initial: k.cfg.NewState,
		Index:   r.indexImported,
	}
	outcome, effects, err := target.Apply(r.call, req)
	if err != nil {
		return nil, err
	}
	if schema := effects.State.Schema; schema > r.input.Schema && k.isHeld(schema) {
		return nil, rpc.Errorf(rpc.FailedPrecondition, "%s", k.whyHeld())
	}
	if !req.DryRun {
		r.effects = effects
	}
	return &outcome, nil
}

// indexImported also rejects unknown fields, with which no handler could write the entity. An older schema may have them.
func (r *Run) indexImported(s backend.Snapshot) (backend.State, []store.IndexEntry, error) {
	if cfg := &r.call.kind.cfg; cfg.CheckEdit != nil && s.Schema == cfg.Schema {
		if _, invalid := cfg.CheckEdit(s.Data); invalid != nil {
			return s.State, nil, rpc.Errorf(rpc.InvalidArgument, "it %s", invalid.Message)
		}
	}
	return r.indexState(s)
}
