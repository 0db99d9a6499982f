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
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// Host has the entities of one node. Each node that serves a kind needs one, with the same methods.
type Host struct {
	node *node.Node

	mu  sync.Mutex
	all map[string]*population
}

// NewHost returns the host of a node. Register all methods with it before the node starts.
func NewHost(n *node.Node) *Host {
	h := &Host{node: n, all: make(map[string]*population)}
	n.Internal().Metrics.Add(h.collect)
	return h
}

// Store keeps the states of a kind in a store. Call it before the node starts, on every node that
// serves the kind, with the same store behind it. Store panics if a method of the kind was
// registered with the host before, or if Store was called before.
func (k Kind[S]) Store(h *Host, s Store) {
	h.populationOf(k.kind, s)
}

// populationOf returns the entities of a kind. If there are none yet, it makes the node serve the
// kind, with a store that may be nil.
func (h *Host) populationOf(k *kind, store Store) *population {
	h.mu.Lock()
	defer h.mu.Unlock()
	if p := h.all[k.name]; p != nil {
		if p.kind != k {
			panic(fmt.Sprintf("entity: two kinds are called %q", k.name))
		}
		if store != nil {
			panic("entity: call Store of " + k.name + " before any of its methods is registered, and only once")
		}
		return p
	}
	p := &population{kind: k, host: h, store: store, parts: make([]atomic.Pointer[part], h.node.Table().Params().Partitions), began: time.Now()}
	p.stampID = stamp(rpc.ServiceID(h.node.Name()) % stampTick)
	p.log = ratelog.Limit(h.node.Logger(), 5)
	p.turns.Store(rpc.ServiceID(h.node.Name()) + uint64(p.began.UnixNano()))
	if p.checked = h.node.Internal().Hooks.TestFailer() != nil; k.check != nil {
		p.checked = *k.check
	}
	err := h.node.HandOver(k.name, node.Handover{
		Export: p.export, Import: p.importPartition, Drop: p.drop, Interrupt: p.interrupt,
		InterruptAfter: k.interruptAfter, Takeovers: k.takeovers || store != nil,
	})
	if err != nil {
		panic(err.Error())
	}
	p.serveKeys()
	p.serveDelete()
	if store != nil {
		p.serveReload()
	}
	go p.sweep()
	h.all[k.name] = p
	return p
}

// collect adds what a host counts.
func (h *Host) collect(s *metrics.Sink) {
	h.mu.Lock()
	all := slices.Collect(maps.Values(h.all))
	h.mu.Unlock()
	s.Family("meshnode_entities", "Entities of a kind in the memory of this node. A steady rise means that idle ones do not leave it.", "kind")
	for _, p := range all {
		s.Gauge(float64(p.active.Load()), p.name)
	}
	for _, f := range []struct {
		name, help string
		value      func(*population) uint64
	}{
		{"meshnode_entities_created_total", "Entities that a call has brought into the memory of this node. A rise far above that of new keys means that idle ones leave memory too early.", func(p *population) uint64 { return p.created.Load() }},
		{"meshnode_entities_passivated_total", "Entities that left the memory of this node because they were idle, or too many. A rise beside that of created ones means that they come back.", func(p *population) uint64 { return p.passed.Load() }},
		{"meshnode_entities_refused_total", "Calls refused because too many waited for their entity, or the node had too many entities. A rise means a hot key or slow handlers.", func(p *population) uint64 { return p.overflows.Load() }},
		{"meshnode_entities_shed_total", "Calls that were refused because their entity could not serve them before their deadline, or that timed out in its mailbox. A rise means a hot key or slow handlers.", func(p *population) uint64 { return p.shed.Load() }},
	} {
		s.Family(f.name, f.help, "kind")
		for _, p := range all {
			s.Counter(f.value(p), p.name)
		}
	}
}
