package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/call/inbound"
	"github.com/meshnode/meshnode/internal/call/visibility"
	"github.com/meshnode/meshnode/internal/entities/access/verdicts"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/kernel/backend"
	"github.com/meshnode/meshnode/internal/entities/kernel/backend/durable"
	"github.com/meshnode/meshnode/internal/entities/kernel/backend/memory"
	"github.com/meshnode/meshnode/internal/entities/kernel/feed"
	"github.com/meshnode/meshnode/internal/entities/maintenance/job"
	"github.com/meshnode/meshnode/internal/entities/realtime/live"
	"github.com/meshnode/meshnode/internal/entities/search/index"
	"github.com/meshnode/meshnode/internal/observability/ratelog"
	"github.com/meshnode/meshnode/internal/traffic/admission"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
	"github.com/meshnode/meshnode/transport/wire"
)

// The defaults of backend.Limits.
const (
	defaultMaxQueued   = 1000
	defaultMaxEntities = 10_000_000
	defaultIdle        = 10 * time.Minute // of a durable kind
)

// KindConfig configures a Kind. Zero limits select the defaults.
type KindConfig struct {
	Name     string
	Durable  bool
	Workflow bool // its engine decides which entities expire
	// AppWorkflow means that an app runs the function of the workflow.
	AppWorkflow bool
	backend.Limits
	Memory memory.Options
	Declaration
	// NewState returns the state of an entity that a timer, an event or a row creates.
	NewState func() (backend.State, *rpc.Error)
	// IndexState returns the index entries of a state that no handler has set, and the state that they describe. That is
	// its conversion if s has an older schema. An app's work waits in lane.
	IndexState func(ctx context.Context, lane admission.Lane, key string, s backend.Snapshot) (backend.State, []store.IndexEntry, error)
	// CheckEdit, if set, can reject a state that an operator has edited or imported. It returns the state as handlers encode it.
	CheckEdit func(state []byte) ([]byte, *rpc.Error)
	// CheckDelete, if set, can reject a call of the built-in method that deletes an entity.
	CheckDelete func(*Run) error
	// CheckRequest, if set, can refuse a request of a caller who is no admin, before its turn.
	CheckRequest func(caller rpc.Identity, key string, req any) error
	// AnyMethod is set if an app serves the kind. It returns the method for a name that a caller has chosen.
	AnyMethod func(*rpc.Spec) *Method
	// ProcessOf is appproto.App.ProcessOf if an app serves the kind.
	ProcessOf func(key string) uint64
}

// Declaration holds the options of a kind that change when its app is redeployed.
type Declaration struct {
	Schema  uint32             // the newest that its handlers can read; 0 if unknown
	Expire  time.Duration      // 0: never
	Methods []entityrpc.Method // sorted by name
	Indexes []entityrpc.Index  // sorted by name
	// Concurrency caps the messages and timers that run on one node at once. With 0, the node adapts their number.
	Concurrency int
}

// declared is a Declaration with what each write needs from it. It is immutable.
type declared struct {
	Declaration
	// timerExpire is the Expire for which a change sets the expiry timer. It is 0 for a workflow.
	timerExpire time.Duration
	// marks are those of Schema and timerExpire.
	marks []store.IndexEntry
	// authorizer is Kind.authorizer. It looks the method up on first use.
	authorizer func() *Method
}

func (d *declared) target() entityrpc.Target {
	return entityrpc.Target{Schema: d.Schema, Expire: d.Expire}
}

// marksOf is index.Marks. A state without a schema of its own has the declared one.
func (d *declared) marksOf(schema uint32, expire time.Duration) []store.IndexEntry {
	schema = cmp.Or(schema, d.Schema)
	if schema == d.Schema && expire == d.timerExpire {
		return d.marks
	}
	return index.Marks(schema, expire)
}

// Method is a method or a query, without its types.
type Method struct {
	Spec     *rpc.Spec
	Query    bool
	NewReply func() any
	// Handle takes a pointer to the request, and returns one to the reply. If it fails or panics, the
	// run has no effects.
	Handle func(r *Run, req any) (reply any, err error)
	// CachedRead lets a query of a durable kind read the state in memory; see entity.CachedRead.
	CachedRead bool
	// Participants is empty unless the kind is durable. KeysOf returns the keys in one of their fields, or false
	// if that has another type, or is missing and not optional.
	Participants []entityrpc.Participant
	KeysOf       func(req any, p entityrpc.Participant) (keys []string, ok bool)

	// Internal lets only the app and operators call it.
	Internal bool
	// Decide is set for Authorize. It returns a verdict for each user. Inline means that the kind's other handlers ask it
	// by themselves; see Run.Access.
	Decide func(*Run, *Access) ([]entityrpc.Verdict, error)
	Inline bool

	// isVisit marks the method of a job. It can be repeated, and is never relayed.
	isVisit bool
	// isImport marks the method that replaces an entity. It sets the collections itself, and is never relayed.
	isImport bool
	// borrows makes it run on a loan of its entity, even without participants.
	borrows bool
}

// Kind serves the entities of one kind on one node. It is safe for concurrent use.
type Kind struct {
	cfg     KindConfig
	host    *Host
	node    *node.Node
	backend backend.Backend
	builtin builtinSpecs
	maxBody int            // of a request or reply, in bytes
	log     zerolog.Logger // rate-limited, because calls can trigger its messages

	declared  atomic.Pointer[declared] // replaces cfg.Declaration
	jobs      *job.Runner
	feeds     *feed.Hub
	verdicts  *verdicts.Table
	rosters   feed.Rosters
	batches   batchLinks
	keyedTxns sync.Map // see awaitDuplicates
	stats     stats
	serials   atomic.Uint64 // the last call.serial; seeded to differ between processes

	instance    uint64 // differs between processes
	hints       live.Publisher
	evaluations sync.Map // token → *evaluation
}

// AddKind makes the node serve a kind.
func (h *Host) AddKind(cfg KindConfig) (k *Kind, err error) {
	n := h.node
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.kindOf(cfg.Name) != nil {
		return nil, fmt.Errorf("two kinds are called %q", cfg.Name)
	}
	if err := h.env.Storage.DeclareStorage(cfg.Name, cfg.Durable); err != nil {
		return nil, err
	}
	cfg.MaxQueued = cmp.Or(cfg.MaxQueued, defaultMaxQueued)
	cfg.MaxEntities = cmp.Or(cfg.MaxEntities, defaultMaxEntities)
	k = &Kind{cfg: cfg, host: h, node: n, builtin: builtinSpecsOf(cfg.Name), maxBody: h.env.MaxBody, log: ratelog.Limit(n.Logger(), 5)}
	k.rosters.MaxSize, k.rosters.Changed = k.maxBody/2, k.presenceChanged // a set fits into one message
	k.feeds = feed.NewHub(h.env.Memory)
	k.verdicts = k.newVerdicts()
	k.serials.Store(wire.ServiceID(n.Name()) + uint64(time.Now().UnixNano()))
	k.instance = mix(k.serials.Load())
	k.feeds.OnChange = k.hintEntity
	if k.backend, err = k.newBackend(); err != nil {
		return nil, err
	}
	k.jobs = k.newJobs()
	k.Declare(cfg.Declaration)
	if err := h.env.Catalog.Add(cfg.Name, k.describeWithProgress); err != nil {
		return nil, err
	}
	h.env.Sinks.ServeClients()
	if cfg.AnyMethod != nil {
		if err := h.env.HandleService(cfg.Name, func(spec *rpc.Spec) *rpc.Handler { return k.handler(cfg.AnyMethod(spec)) }); err != nil {
			return nil, err
		}
	}
	h.kinds = append(h.kinds, k)
	h.byName.Store(cfg.Name, k)
	go k.sweep()
	if len(h.kinds) == 1 {
		go h.keepReviewingPolicy()
	}
	return k, k.serveBuiltins()
}

func (k *Kind) newBackend() (backend.Backend, error) {
	cfg := backend.Config{
		Node:      k.node,
		Lifetime:  k.host.env.Lifetime,
		Catalog:   k.host.env.Catalog,
		Kind:      k.cfg.Name,
		Limits:    k.cfg.Limits,
		Feeds:     k.feeds,
		Reindexed: k.hintIndexes,
		Memory:    k.host.env.Memory,
		Stats:     &k.stats.Stats,

		HoldsTimer: k.HoldsTimer,
	}
	switch {
	case !k.cfg.Durable:
		return memory.New(cfg, k.cfg.Memory)
	case k.host.store == nil:
		return nil, errors.New(k.host.env.Storage.Refusal(cfg.Kind))
	}
	cfg.Idle = cmp.Or(cfg.Idle, defaultIdle)
	return durable.New(cfg, k.host.store, k.host.retention), nil
}

// Handle serves a method, and adds it to the declaration. Do not call it concurrently.
func (k *Kind) Handle(m *Method) error {
	d := k.declared.Load().Declaration
	attempts, backoff := m.Spec.MessageRetries()
	d.Methods = append(slices.Clip(d.Methods), entityrpc.Method{
		Name: m.Spec.Name()[len(k.cfg.Name)+1:], Query: m.Query, Internal: m.Internal, CachedRead: m.CachedRead, Participants: m.Participants,
		Timeout: m.Spec.Policy().Timeout, Attempts: attempts, Backoff: backoff,
	})
	slices.SortFunc(d.Methods, func(a, b entityrpc.Method) int { return strings.Compare(a.Name, b.Name) })
	k.host.methods.Store(m.Spec.Name(), m)
	k.Declare(d)
	return k.node.Register(k.handler(m))
}

// handler accepts ids for the queries of a durable kind too, so that all its calls are retried alike.
func (k *Kind) handler(m *Method) *rpc.Handler {
	h := &rpc.Handler{Spec: m.Spec, Serve: func(ctx context.Context, req any) (any, error) {
		reply, err := k.serve(ctx, m, req)
		return reply, visibility.Hide(err)
	}}
	inbound.UseQueue(h)
	inbound.CheckKeyItself(h)
	if !m.Query {
		inbound.UseMailboxes(h)
	}
	if k.takesIDs(m) {
		inbound.Deduplicate(h, k.backend.Now)
	}
	return h
}

// takesIDs reports whether the calls of a method carry ids. A visit or a check of access can simply be repeated.
func (k *Kind) takesIDs(m *Method) bool {
	return k.cfg.Durable && !m.isVisit && m.Spec != k.builtin.checkAccess
}

// Declare replaces the kind's declaration.
func (k *Kind) Declare(d Declaration) {
	next := &declared{Declaration: d}
	if !k.cfg.Workflow {
		next.timerExpire = d.Expire
	}
	next.marks = index.Marks(d.Schema, next.timerExpire)
	next.authorizer = sync.OnceValue(func() *Method { return k.methodNamed(k.cfg.Name + "." + entityrpc.AuthorizeName) })
	k.declared.Store(next)

	k.host.env.SetConcurrency(k.cfg.Name, d.Concurrency)
	k.host.env.DeclareSchema(k.cfg.Name, d.Schema)
	k.jobs.Declared()
	if k.cfg.AnyMethod != nil { // its results depend on the declaration
		k.host.env.ResetService(k.cfg.Name)
	}
}

// Describe returns the kind's entry in the catalog.
func (k *Kind) Describe() entityrpc.Kind {
	d := k.declared.Load()
	return entityrpc.Kind{
		Name:     k.cfg.Name,
		Durable:  k.cfg.Durable,
		App:      k.cfg.AnyMethod != nil || k.cfg.AppWorkflow,
		Workflow: k.cfg.Workflow,
		Methods:  d.Methods,
		Indexes:  d.Indexes,
		Active:   k.stats.Active.Load(),
		Target:   d.target(),
	}
}

// otherTargets returns what the other members have declared for the kind, at most maxAge ago.
func (k *Kind) otherTargets(maxAge time.Duration) []entityrpc.MemberTarget {
	return k.host.env.Catalog.TargetsOf(k.cfg.Name, k.node.Name(), k.node.Members().Version, maxAge)
}

// Owns reports whether this node owns a partition of the kind, by its own table.
func (k *Kind) Owns(partition uint32) bool {
	return k.node.TableOf(k.cfg.Name).Owner(partition) == k.node.Name()
}

// sweep evicts entities and old events, until the node stops.
func (k *Kind) sweep() {
	evict := time.NewTicker(time.Second)
	expire := time.NewTicker(10 * time.Second)
	defer evict.Stop()
	defer expire.Stop()
	for changed := k.node.Changed(); ; {
		select {
		case <-evict.C:
			if k.cfg.Durable || !k.host.pauses().HeldWithin(k.cfg.Name, evictionGrace) {
				k.backend.Evict()
			}
			k.host.env.Memory.Trim() // The caches yield to consumers that have grown since their last use.
		case <-expire.C:
			k.feeds.Expire()
			k.host.outcomes.Expire()
		case <-changed:
			changed = k.node.Changed()
			table := k.node.TableOf(k.cfg.Name)
			k.feeds.DropEmitted(func(key string) bool { return !k.Owns(table.Partition(key)) })
		case <-k.node.Done():
			return
		}
	}
}
