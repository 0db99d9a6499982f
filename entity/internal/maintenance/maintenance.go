// Package maintenance has what operators do with entities: inspect, count, migrate, edit, import and purge them. It is the
// owner's side, and changes an entity only in a system method, which takes its turn like any call.
//
// Package job runs migrations and backfills, and importer and purge change one entity. Package stored exports and drops a
// kind without its owners, transfer is the command line's side of export and import, and schemacount counts for rollouts.
//
// # The path of a migration
//
//  1. The node that runs the kind's jobs checks that all members declare the same schema and expire, and stores the job's
//     record (job/record.go).
//  2. job/walk.go lists the keys, and visits them in batches, at the speed of a pace.Pacer. job/migrate.go saves the position every
//     second, so that another node can resume.
//  3. A visit is a background call (visit.go). It stores the converted state with its index entries, and with how long the
//     entity had been idle.
//  4. The expiry timer only makes the kernel check that idle time against the expire of every member.
//
// A backfill makes the same visits, but converts nothing, and needs no record.
package maintenance

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/runtime"
	"github.com/meshnode/meshnode/entity/internal/maintenance/importer"
	"github.com/meshnode/meshnode/entity/internal/maintenance/job"
	"github.com/meshnode/meshnode/gateway/entityclient/entityrpc"
	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/internal/control/singleton"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/rpc"
)

// Config configures a Kind.
type Config struct {
	// CheckEdit, if set, can reject a state that an operator has edited or imported. It returns the state as handlers encode it.
	CheckEdit func(state []byte) ([]byte, *rpc.Error)
	// Describe returns the kind's entry in the catalog.
	Describe func() entityrpc.Kind
	// PresenceOf returns the presence set of a key.
	PresenceOf func(key string) []entityrpc.PresenceEntry
	Registers  singleton.Registers
}

// Kind serves the operators' methods of one kind, and runs its jobs. It is safe for concurrent use.
type Kind struct {
	cfg          Config
	kind         *runtime.Kind
	jobs         *job.Runner
	assignment   *singleton.Job // of jobs; its first owner is that of the empty key
	loggedImport atomic.Uint64  // the latest importer.Request.Import
}

// New returns the feature for a kind that has not started.
func New(k *runtime.Kind, cfg Config) *Kind {
	m := &Kind{cfg: cfg, kind: k}
	ownsKeys := func(other member.Info) bool { return k.Node().TableOf(k.Name()).Has(other.Name) }
	m.assignment = &singleton.Job{Node: k.Node(), Registers: cfg.Registers, Service: k.Name(), Eligible: ownsKeys}
	jobs := job.Config{
		Assignment: m.assignment,
		Name:       k.Name(),
		Node:       k.Node().Name(),
		Kind:       jobKind{m},
		Lifetime:   k.Env().Lifetime,
		Wall:       func() time.Time { return k.Backend().Wall() },
		Log:        *k.Log(),
	}
	if k.Durable() {
		jobs.Store = k.Store()
	}
	m.jobs = job.NewRunner(jobs)
	return m
}

// Serve serves the methods and the metrics.
func (m *Kind) Serve() error {
	k := m.kind
	name := k.Name()
	k.Env().Metrics.Add(m.collect)
	entityrpc.Inspect(name).Handle(k.Registrar(), k.Env().MaxBody, m.inspect)
	entityrpc.InspectRows(name).Handle(k.Registrar(), k.Env().MaxBody, m.inspectRows)
	entityrpc.Purge(name).Handle(k.Registrar(), m.purge)
	entityrpc.Count(name).Handle(k.Registrar(), m.count)
	entityrpc.Migrate(name).Handle(k.Registrar(), m.migrate)
	return errors.Join(
		k.Register(m.visitMethod()),
		k.Register(&runtime.Method{Spec: importer.Method(name).Spec(), Maintenance: true, NeverForwarded: true, Handle: runtime.SystemHandler(m.importPart)}),
		k.Register(&runtime.Method{Spec: entityrpc.Edit(name).Spec(), Handle: runtime.SystemHandler(m.edit)}),
		k.Register(&runtime.Method{Spec: entityrpc.DeleteTimer(name).Spec(), Handle: deleteTimer}),
	)
}

// Declared implements runtime.Hooks.Declared.
func (m *Kind) Declared() { m.jobs.Declared() }

// AddStatus adds the progress of the jobs and the rollout to the kind's entry in the catalog.
func (m *Kind) AddStatus(d *entityrpc.Kind) {
	m.jobs.AddProgress(d)
	_, d.Canary = m.kind.Rollout()
}

func (m *Kind) count(ctx context.Context, req *entityrpc.CountRequest) (*entityrpc.Counts, error) {
	ctx, cancel := context.WithTimeout(ctx, runtime.TimeLeft(ctx)/2)
	defer cancel()
	return m.jobs.Count(ctx, *req)
}

func (m *Kind) migrate(ctx context.Context, req *entityrpc.MigrateRequest) (*entityrpc.Migration, error) {
	if m.cfg.Describe().Workflow && req.Action != entityrpc.MigrateStatus {
		return nil, rpc.Errorf(rpc.FailedPrecondition,
			"%s is a workflow, so it has no schema, and a shorter expire applies to the runs that end from now on", m.kind.Name())
	}
	info, _ := rpc.InfoFrom(ctx)
	if assignee := m.assignment.Assignee(); info.Keyed && !info.Failover && assignee != "" && assignee != m.kind.Node().Name() {
		caller := outbound.IsolatedCaller{Caller: m.kind.Node()}
		reply, err := entityrpc.Migrate(m.kind.Name()).Call(ctx, caller, req, rpc.Peer(assignee), rpc.OnBehalf(info.Caller))
		// If the assignee is down, this node handles the request. The assignee later finds it in the store.
		if !errors.Is(err, rpc.Unavailable) && !entityrpc.LacksKind(err) {
			return reply, err
		}
	}
	return m.jobs.Control(ctx, req, cmp.Or(info.Caller.Name, "an operator"))
}

func (m *Kind) collect(s *metrics.Sink) {
	kind := m.cfg.Describe()
	m.AddStatus(&kind)
	s.Family("meshnode_entities_unmigrated", "Durable entities that have an older schema, or a longer expire than their kind. One node counts them, about once a minute. 'meshnode entity migrate' brings it to 0.", "kind", "option")
	s.Gauge(float64(kind.Outstanding.Schema), kind.Name, "schema")
	s.Gauge(float64(kind.Outstanding.Expire), kind.Name, "expire")
	s.Family("meshnode_entities_unindexed", "Entities that this node's backfill has yet to add to an index. If it stays above 0, an old app still runs, states wait for a migration, or the log names an entity that cannot be indexed.", "kind", "index")
	for _, x := range kind.Indexes {
		s.Gauge(float64(x.Missing), kind.Name, x.Name)
	}
}
