package runtime

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/entity/internal/kernel/backend/durable"
	"github.com/meshnode/meshnode/entity/internal/kernel/loan"
	"github.com/meshnode/meshnode/entity/internal/kernel/schemaforward"
	"github.com/meshnode/meshnode/entity/internal/storage/storeclient"
)

// HostConfig configures a Host.
type HostConfig struct {
	Store     *storeclient.Client // nil if the node serves only in-memory kinds
	Retention time.Duration       // see entity.Retention
	Faults    bool                // see entity.Faults
}

// Host runs the kinds of one node. It is safe for concurrent use.
type Host struct {
	node      backend.Node
	env       Env
	store     *storeclient.Client    // nil without a store
	loans     *loan.Service          // nil without a store
	forwarder *schemaforward.Service // nil without a store
	retention time.Duration
	skipsTime atomic.Bool
	busy      atomic.Bool // see Kind.TakeBusy
	faults    bool
	starting  sync.Mutex // held by Kind.Start
	byName    sync.Map   // kind name → *Kind
	methods   sync.Map   // full name → *Method, from Kind.Handle
}

// NewHost returns a host for n, which must not have started.
func NewHost(n backend.Node, env Env, cfg HostConfig) *Host {
	h := &Host{node: n, env: env, store: cfg.Store, retention: cfg.Retention, faults: cfg.Faults}
	if h.store == nil {
		return h
	}
	h.loans = loan.Serve(env.Lifetime, n, loan.Config{
		Store:          h.store,
		BackendOf:      func(kind string) *durable.Backend { return durableBackend(h, kind) },
		MaxBody:        env.MaxBody,
		Metrics:        env.Metrics,
		ReportActivity: env.ReportTransactions,
	})
	h.forwarder = schemaforward.Serve(n, h.schemas)
	return h
}

// KindOf returns nil if the host does not serve the kind.
func (h *Host) KindOf(name string) *Kind {
	found, _ := h.byName.Load(name)
	k, _ := found.(*Kind)
	return k
}

// durableBackend returns nil unless the kind is durable. Like MemoryBackend, it is no method.
func durableBackend(h *Host, kind string) (b *durable.Backend) {
	if k := h.KindOf(kind); k != nil {
		b, _ = k.backend.(*durable.Backend)
	}
	return b
}
