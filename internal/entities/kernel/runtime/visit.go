package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/kernel/backend"
	"github.com/meshnode/meshnode/internal/entities/maintenance/job"
	"github.com/meshnode/meshnode/internal/entities/search/index"
	"github.com/meshnode/meshnode/internal/traffic/admission"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// This file is the runtime's side of package job.

// visitTimeout limits one attempt to visit an entity.
const visitTimeout = 10 * time.Second

// ErrAppCrashes accompanies an error of KindConfig.IndexState. It stops a migration, because further entities could
// keep the app from serving calls.
var ErrAppCrashes = errors.New("the app keeps crashing")

func (k *Kind) newJobs() *job.Runner {
	cfg := job.Config{
		Name:     k.cfg.Name,
		Node:     k.node.Name(),
		Kind:     jobKind{k},
		Lifetime: k.host.env.Lifetime,
		Wall:     k.backend.Wall,
		Log:      k.log,
	}
	if k.cfg.Durable {
		cfg.Store = k.host.store
	}
	return job.NewRunner(cfg)
}

func (k *Kind) count(ctx context.Context, _ *struct{}) (*entityrpc.Counts, error) {
	ctx, cancel := context.WithTimeout(ctx, TimeLeft(ctx)/2)
	defer cancel()
	return k.jobs.Count(ctx)
}

func (k *Kind) migrate(ctx context.Context, req *entityrpc.MigrateRequest) (*entityrpc.Migration, error) {
	if k.cfg.Workflow && req.Action != entityrpc.MigrateStatus {
		return nil, rpc.Errorf(rpc.FailedPrecondition,
			"%s is a workflow, so it has no schema, and a shorter expire applies to the runs that end from now on", k.cfg.Name)
	}
	info, _ := rpc.InfoFrom(ctx)
	return k.jobs.Control(ctx, req, cmp.Or(info.Caller.Name, "an operator"))
}

// jobKind implements job.Kind.
type jobKind struct{ *Kind }

// Assigned selects the owner of the empty key, only so that nodes do not repeat each other's work.
func (k jobKind) Assigned() bool {
	_, owner := k.node.TableOf(k.cfg.Name).Lookup("")
	return owner == k.node.Name()
}

func (k jobKind) List(ctx context.Context, req entityrpc.ListRequest) ([]entityrpc.Summary, error) {
	return k.backend.List(ctx, req)
}

func (k jobKind) CheckMigration(context.Context) error {
	own := k.declared.Load().target()
	for _, m := range k.otherTargets(0) {
		if m.Silent {
			return rpc.Errorf(rpc.Unavailable, "node %s does not answer, so it may run another version of %s", m.Member, k.cfg.Name)
		}
		if m.Target != own {
			return rpc.Errorf(rpc.FailedPrecondition, "%s has %v on node %s, but %v on node %s; finish the deploy first",
				k.cfg.Name, own, k.node.Name(), m.Target, m.Member)
		}
	}
	if k.isHeld(own.Schema) {
		return rpc.Errorf(rpc.FailedPrecondition, "%s", k.whyHeld())
	}
	return nil
}

// Visit asks the entity's owner. During a deploy, that may not know an index, so this node then borrows the entity. A
// preview only reads, so it needs the owner only for an in-memory kind.
func (k jobKind) Visit(ctx context.Context, key string, req entityrpc.VisitRequest) (*entityrpc.Visited, error) {
	if req.DryRun && k.cfg.Durable {
		return k.visitHere(ctx, key, &req)
	}
	timeout := rpc.Timeout(visitTimeout + admission.BackgroundWait)
	visited, err := entityrpc.Visit(k.cfg.Name).Call(ctx, backgroundCaller{k.node}, &req, rpc.Key(key), timeout)
	if err == nil && visited.Refusal != "" && !req.Migrate {
		return k.visitHere(ctx, key, &req)
	}
	return visited, err
}

// backgroundCaller makes calls that yield to those of users.
type backgroundCaller struct{ rpc.Caller }

func (c backgroundCaller) Invoke(ctx context.Context, call *rpc.Call) error {
	outbound.Background(call)
	return dispatch.IsolatedCaller{Caller: c.Caller}.Invoke(ctx, call)
}

// visitHere visits a durable entity on this node, whether or not it owns the key.
func (k *Kind) visitHere(ctx context.Context, key string, req *entityrpc.VisitRequest) (*entityrpc.Visited, error) {
	ctx, cancel := context.WithTimeout(ctx, visitTimeout)
	defer cancel()
	partition := k.node.ClusterTable().Partition(key)
	ctx, _ = rpc.WithInfo(ctx, rpc.Info{Method: k.builtin.visit.Name(), Keyed: true, Partition: partition, Failover: true}, key)
	m := k.visitMethod()
	m.Query = req.DryRun
	m.borrows = !req.DryRun
	reply, err := k.serve(ctx, m, req)
	if err != nil {
		return nil, err
	}
	return reply.(*entityrpc.Visited), nil
}

func (k *Kind) visitMethod() *Method {
	return &Method{
		Spec:     k.builtin.visit,
		NewReply: func() any { return new(entityrpc.Visited) },
		Handle:   func(r *Run, req any) (any, error) { return r.visit(req.(*entityrpc.VisitRequest)) },
		isVisit:  true,
	}
}

// visit brings the run's entity up to date, without making it any younger.
func (r *Run) visit(req *entityrpc.VisitRequest) (*entityrpc.Visited, error) {
	d := r.call.kind.declared.Load()
	visited := &entityrpc.Visited{Refusal: r.call.kind.refuseVisit(d, req)}
	if visited.Refusal != "" || r.input.Data == nil {
		return visited, nil
	}
	age, err := r.age()
	if err != nil {
		return nil, err
	}

	state := r.input.State
	var entries []store.IndexEntry
	if req.Migrate && !d.target().IsCurrent(state.Schema) {
		state, entries, err = r.convert(d)
		visited.Converted = 1
	} else {
		entries, err = r.completedEntries(d)
	}
	if req.Migrate && errors.Is(err, ErrAppCrashes) {
		return &entityrpc.Visited{Refusal: "a conversion crashes the app on node " + r.call.kind.node.Name() + ", whose log names the key"}, nil
	} else if err != nil {
		return nil, err
	}

	shortens := req.Migrate && d.Expire > 0 && (age.Expire == 0 || age.Expire > d.Expire)
	if shortens {
		age.Expire = d.Expire
		visited.Expiring = 1
		if age.Idle >= age.Expire {
			visited.Overdue = 1
		}
	}

	if req.DryRun {
		visited.Samples = r.sample(state)
		return visited, nil
	}
	r.rewrite(state, entries, age)
	if shortens {
		r.expireAt(age)
	}
	return visited, nil
}

// refuseVisit returns the entityrpc.Visited.Refusal for a request, or "".
func (k *Kind) refuseVisit(d *declared, req *entityrpc.VisitRequest) string {
	switch {
	case d.target() != req.Target:
		return fmt.Sprintf("%s has %v on node %s, and not %v; finish the deploy first", k.cfg.Name, d.target(), k.node.Name(), req.Target)
	case !req.Migrate && !slices.Equal(d.Indexes, req.Indexes):
		return fmt.Sprintf("%s has other indexes on node %s", k.cfg.Name, k.node.Name())
	case req.Migrate && !req.DryRun && k.isHeld(d.Schema):
		return k.whyHeld()
	}
	return ""
}

// convert returns the run's state in the declared schema, with its index entries.
func (r *Run) convert(d *declared) (backend.State, []store.IndexEntry, error) {
	if r.input.Schema > d.Schema {
		return backend.State{}, nil, rpc.Errorf(rpc.FailedPrecondition,
			"the state has schema %d, and the app knows only %d; deploy the version that has written it", r.input.Schema, d.Schema)
	}
	state, entries, err := r.indexState(r.input)
	if err == nil && state.Schema != d.Schema {
		err = rpc.Errorf(rpc.FailedPrecondition,
			"the app has answered %s without the state in schema %d; upgrade its SDK", entityrpc.IndexName, d.Schema)
	}
	return state, entries, err
}

// sample describes the conversion of the run's state to after, if there is one, and it is small.
func (r *Run) sample(after backend.State) []entityrpc.Sample {
	before := &r.input
	limit := min(entityrpc.MaxSampleBytes, r.call.kind.maxBody/(2*entityrpc.MaxSamples))
	if after.Schema == before.Schema || len(before.Data)+len(after.Data) > limit {
		return nil
	}
	return []entityrpc.Sample{{Key: r.Key(), Schema: before.Schema, Before: inspected(before.Data), After: inspected(after.Data)}}
}

// rewrite is SetState for the runtime's own writes, which are not changes of the entity. state is the run's own, or its
// conversion. It writes nothing if nothing differs.
func (r *Run) rewrite(state backend.State, entries []store.IndexEntry, age backend.Age) {
	k := r.call.kind
	e := &r.effects
	e.KeepsAge = true
	if k.cfg.Durable {
		entries = index.WithMarks(entries, k.declared.Load().marksOf(state.Schema, age.Expire))
		state.Idle = age.Idle
	}
	sameState := state.Schema == r.input.Schema
	if sameState && slices.Equal(entries, r.input.Indexes) {
		return
	}
	if sameState {
		e.Cache = r.input.Cache
	}
	e.Op = store.Put
	e.State = state
	e.Indexes = entries
}
