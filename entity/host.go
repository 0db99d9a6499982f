package entity

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/metrics"
	"github.com/meshnode/meshnode/internal/ratelog"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/node"
)

// Host runs the entities of one node. Every node that serves a kind needs a Host with the same
// methods.
type Host struct {
	node *node.Node

	mu  sync.Mutex
	all map[string]*registry
}

// NewHost creates a host for n. Register all methods with it before the node starts.
func NewHost(n *node.Node) *Host {
	h := &Host{node: n, all: make(map[string]*registry)}
	n.Internal().Metrics.Add(h.collect)
	return h
}

// Store persists the kind's entities in s. Call it before the node starts, on every node that
// serves the kind, and with the same backing storage. It panics if it is called twice, or after a
// method of the kind was registered with h.
func (k Kind[S]) Store(h *Host, s Store) {
	h.registryOf(k.kind, s)
}

// registryOf returns the registry of a kind. On first use it creates the registry and registers the
// kind with the node. store may be nil.
func (h *Host) registryOf(k *kind, store Store) *registry {
	h.mu.Lock()
	defer h.mu.Unlock()
	if r := h.all[k.name]; r != nil {
		if r.kind != k {
			panic(fmt.Sprintf("entity: two kinds are called %q", k.name))
		}
		if store != nil {
			panic("entity: call Store of " + k.name + " before any of its methods is registered, and only once")
		}
		return r
	}
	r := &registry{kind: k, host: h, store: store, shards: make([]atomic.Pointer[shard], h.node.Table().Params().Partitions), start: time.Now()}
	r.stampID = stamp(rpcspec.ServiceID(h.node.Name()) % stampTick)
	r.log = ratelog.Limit(h.node.Logger(), 5)
	r.chainIDs.Store(rpcspec.ServiceID(h.node.Name()) + uint64(r.start.UnixNano()))
	if r.checked = h.node.Internal().Hooks.TestFailer() != nil; k.check != nil {
		r.checked = *k.check
	}
	err := h.node.HandOver(k.name, node.Handover{
		Export: r.export, Import: r.importPartition, Drop: r.drop, Interrupt: r.interrupt,
		InterruptAfter: k.interruptAfter, Takeovers: k.takeovers || store != nil,
	})
	if err != nil {
		panic(err.Error())
	}
	r.serveKeys()
	r.serveDelete()
	if store != nil {
		r.serveReload()
	}
	go r.sweep()
	h.all[k.name] = r
	return r
}

func (h *Host) collect(s *metrics.Sink) {
	h.mu.Lock()
	all := slices.Collect(maps.Values(h.all))
	h.mu.Unlock()
	s.Family("meshnode_entities", "Entities in memory on this node. Steady growth means that idle entities are not evicted.", "kind")
	for _, r := range all {
		s.Gauge(float64(r.active.Load()), r.name)
	}
	for _, f := range []struct {
		name, help string
		value      func(*registry) uint64
	}{
		{"meshnode_entities_created_total", "Entities created or reloaded by a call. A rate far above that of new keys means that entities are evicted too early.", func(r *registry) uint64 { return r.created.Load() }},
		{"meshnode_entities_passivated_total", "Entities evicted for idleness or to stay within a limit. If creations rise at the same rate, evicted entities are being reloaded.", func(r *registry) uint64 { return r.passivated.Load() }},
		{"meshnode_entities_refused_total", "Calls rejected because a mailbox was full or the node reached its entity limit. An increase indicates a hot key or slow handlers.", func(r *registry) uint64 { return r.rejected.Load() }},
		{"meshnode_entities_shed_total", "Calls shed because they could not meet their deadline, or that timed out in a mailbox. An increase indicates a hot key or slow handlers.", func(r *registry) uint64 { return r.shed.Load() }},
	} {
		s.Family(f.name, f.help, "kind")
		for _, r := range all {
			s.Counter(f.value(r), r.name)
		}
	}
}
