package runtime

import (
	"context"
	"slices"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/visibility"
	"github.com/meshnode/meshnode/internal/entities/backend/durable"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/index"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// newBackfill returns the kind's backfill. The owner of the empty key does the work, only so that nodes do not
// repeat each other's.
func (k *Kind) newBackfill() *index.Backfill {
	return &index.Backfill{
		Store: k.host.store, Kind: k.cfg.Name, Log: k.log,
		Assigned: func() []entityrpc.Index {
			if _, owner := k.node.TableOf(k.cfg.Name).Lookup(""); owner != k.node.Name() {
				return nil
			}
			return k.declared.Load().Indexes
		},
		Entries: func(ctx context.Context, r store.Record) ([]store.IndexEntry, error) {
			return k.cfg.IndexState(ctx, r.Entity.Key, durable.SnapshotOf(r))
		},
	}
}

// addMissingEntries turns a Patch into a Put if the entity lacks an index. The backfill would lose every conflict with
// an entity that keeps writing rows or events. It does report a state that cannot be indexed.
func (r *Run) addMissingEntries() {
	k := r.call.kind
	if declared := k.declared.Load().Indexes; !index.Covers(r.input.Indexes, declared) {
		if entries, err := k.cfg.IndexState(r.call, r.Key(), r.input); err == nil {
			r.effects.Op = store.Put
			r.effects.Indexes = entries
		}
	}
}

func (k *Kind) find(ctx context.Context, req *entityrpc.FindRequest) (*entityrpc.Matches, error) {
	if err := k.host.env.Policy.CheckCaller(ctx, k.builtin.Find.Name(), req.KeyPrefix); err != nil {
		return nil, err
	} else if !k.cfg.Durable {
		return nil, visibility.Errorf(rpc.InvalidArgument, "%s is in memory; only durable kinds have indexes", k.cfg.Name)
	}
	kind := k.Describe()
	if !slices.ContainsFunc(kind.Indexes, func(x entityrpc.Index) bool { return x.Name == req.Index }) { // a newer app may have it
		all, _ := entityrpc.ListKinds(ctx, dispatch.IsolatedCaller{Caller: k.node})
		if i := slices.IndexFunc(all, func(other entityrpc.Kind) bool { return other.Name == kind.Name }); i >= 0 {
			kind = all[i]
		}
	}
	return index.Find(ctx, k.host.store, &kind, req)
}

// describeWithProgress is Describe for the catalog.
func (k *Kind) describeWithProgress() entityrpc.Kind {
	d := k.Describe()
	if len(d.Indexes) > 0 {
		d.Indexes = k.backfill.Progress(d.Indexes)
	}
	return d
}

func collectIndexes(s *metrics.Sink, kinds []*Kind) {
	s.Family("meshnode_entities_unindexed", "Entities that this node's backfill has yet to add to an index. If it stays above 0, an old app still runs, or the log names an entity that cannot be indexed.", "kind", "index")
	for _, k := range kinds {
		for _, x := range k.describeWithProgress().Indexes {
			s.Gauge(float64(x.Missing), k.cfg.Name, x.Name)
		}
	}
}
