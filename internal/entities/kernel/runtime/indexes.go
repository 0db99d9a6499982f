package runtime

import (
	"context"
	"slices"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/visibility"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/kernel/backend"
	"github.com/meshnode/meshnode/internal/entities/search/index"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/internal/traffic/admission"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// indexState is KindConfig.IndexState for the run's entity.
func (r *Run) indexState(s backend.Snapshot) (backend.State, []store.IndexEntry, error) {
	lane := admission.NestedLane
	if r.call.method.isVisit {
		lane = admission.BackgroundLane
	}
	return r.call.kind.cfg.IndexState(r.call, lane, r.Key(), s)
}

// completedEntries returns the stored entries of the run's state, and those that it lacks. A state of another schema
// gets no more, because they would describe its conversion, which is not stored.
func (r *Run) completedEntries(d *declared) ([]store.IndexEntry, error) {
	stored := r.input.Indexes
	// The entries of an entity without a state of its own describe the app's initial state, which a deploy may change.
	isInitial := r.input.Schema == 0 && len(d.Indexes) > 0
	if !d.target().IsCurrent(r.input.Schema) || index.Covers(stored, d.Indexes) && !isInitial {
		return stored, nil
	}
	state, computed, err := r.indexState(r.input)
	switch {
	case err != nil:
		return nil, err
	case state.Schema != r.input.Schema:
		return nil, rpc.Errorf(rpc.FailedPrecondition, "the app has converted the state to schema %d, which it has not declared", state.Schema)
	case !index.Covers(computed, d.Indexes):
		return nil, rpc.Errorf(rpc.FailedPrecondition, "the app has returned no value for the index")
	}
	return index.Merge(computed, stored), nil
}

// markEntries adds the marks to a handler's write. It turns a Patch into a Put if the stored ones differ.
func (r *Run) markEntries(d *declared) {
	e := &r.effects
	if !r.call.kind.cfg.Durable {
		return
	}
	marks := d.marksOf(e.State.Schema, d.timerExpire)
	if e.Op == store.Patch {
		if index.HasMarks(r.input.Indexes, marks) {
			return
		}
		e.Op = store.Put
		e.Indexes = r.input.Indexes
	}
	e.Indexes = index.WithMarks(e.Indexes, marks)
}

func (k *Kind) find(ctx context.Context, req *entityrpc.FindRequest) (*entityrpc.Matches, error) {
	if err := k.checkSearch(ctx); err != nil {
		return nil, err
	}
	if err := k.host.env.Policy.CheckCaller(ctx, k.builtin.find.Name(), req.KeyPrefix); err != nil {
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
	s := k.newSearch(ctx)
	if e := k.evaluationOf(s.info); e != nil {
		defer s.watch(e)()
	}
	if s.authorizes || req.Query != "" {
		return s.find(&kind, *req)
	}
	return s.readIndex(&kind, req)
}

// describeWithProgress is Describe for the catalog.
func (k *Kind) describeWithProgress() entityrpc.Kind {
	d := k.Describe()
	k.jobs.AddProgress(&d)
	_, d.Canary = k.rollout()
	return d
}

func collectJobs(s *metrics.Sink, kinds []*Kind) {
	s.Family("meshnode_entities_unmigrated", "Durable entities that have an older schema, or a longer expire than their kind. One node counts them, about once a minute. 'meshnode entity migrate' brings it to 0.", "kind", "option")
	for _, k := range kinds {
		outstanding := k.describeWithProgress().Outstanding
		s.Gauge(float64(outstanding.Schema), k.cfg.Name, "schema")
		s.Gauge(float64(outstanding.Expire), k.cfg.Name, "expire")
	}
	s.Family("meshnode_entities_unindexed", "Entities that this node's backfill has yet to add to an index. If it stays above 0, an old app still runs, states wait for a migration, or the log names an entity that cannot be indexed.", "kind", "index")
	for _, k := range kinds {
		for _, x := range k.describeWithProgress().Indexes {
			s.Gauge(float64(x.Missing), k.cfg.Name, x.Name)
		}
	}
}
