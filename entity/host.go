package entity

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/entities/delivery"
	"github.com/meshnode/meshnode/internal/node/extension"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/internal/observability/ratelog"
	"github.com/meshnode/meshnode/internal/storage/backup"
	"github.com/meshnode/meshnode/internal/storage/monitor"
	"github.com/meshnode/meshnode/internal/storage/storeclient"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// Host runs the entities of one node. Every node that serves a kind needs a Host with the same
// methods.
type Host struct {
	node      *node.Node
	backend   store.Store
	store     *storeclient.Client // nil without a backend
	retention time.Duration
	idFile    string

	mu  sync.Mutex
	all map[string]*registry
}

// HostOption configures a Host.
type HostOption func(*Host)

// WithStore keeps the host's Durable kinds in s. The node also serves package queue and backups, and
// delivers timers and durable calls. Close s after the node has stopped.
//
// All nodes of a cluster must use the same store. One that joins with another serves no durable kind, and
// fails Node.Healthy. One that cannot use the store leaves its keys to those that can.
func WithStore(s store.Store) HostOption { return func(h *Host) { h.backend = s } }

// RememberStore makes the node save the id of its store in a file, whose directory must exist. After a
// restart, it refuses any other store until you delete the file.
func RememberStore(file string) HostOption { return func(h *Host) { h.idFile = file } }

// DefaultRetention is the default of Retention.
const DefaultRetention = 24 * time.Hour

// Retention sets how long the store keeps the results of durable calls, and of calls with an
// idempotency key. A retry that arrives later is a new call. It panics if d is less than a minute.
func Retention(d time.Duration) HostOption {
	if d < time.Minute {
		panic(fmt.Sprintf("entity: a retention of %v; want at least a minute", d))
	}
	return func(h *Host) { h.retention = d }
}

// NewHost creates a host for n. Register all methods with it before the node starts. At most one
// host of a node may have a store.
func NewHost(n *node.Node, opts ...HostOption) *Host {
	h := &Host{node: n, retention: DefaultRetention, all: make(map[string]*registry)}
	for _, o := range opts {
		o(h)
	}
	extension.Of(n).Metrics.Add(h.collect)
	if h.backend != nil {
		h.store = storeclient.New(extension.Of(n).Lifetime, h.backend, n.Logger())
		extension.Of(n).Metrics.Add(h.store.Collect)
		monitor.Start(n, h.store, h.backend, h.idFile, delivery.Retime)
		delivery.Start(n, h.store, h.retention)
		backup.Serve(n, h.backend)
	}
	return h
}

// registryOf returns the registry of a kind. On first use it creates the registry and registers the
// kind with the node.
func (h *Host) registryOf(k *kind) *registry {
	h.mu.Lock()
	defer h.mu.Unlock()
	if r := h.all[k.name]; r != nil {
		if r.kind != k {
			panic(fmt.Sprintf("entity: two kinds are called %q", k.name))
		}
		return r
	}
	if k.durable && h.store == nil {
		panic("entity: " + k.name + " is durable, so its host needs the option WithStore")
	}
	r := h.newRegistry(k)
	if err := h.addLocked(r, func() error { return nil }); err != nil {
		panic(err.Error())
	}
	return r
}

func (h *Host) newRegistry(k *kind) *registry {
	hooks := extension.Of(h.node).Hooks
	r := &registry{kind: k, host: h, shards: make([]atomic.Pointer[shard], h.node.ClusterTable().Params().Partitions), start: time.Now()}
	r.stampID = stamp(wire.ServiceID(h.node.Name()) % stampTick)
	r.log = ratelog.Limit(h.node.Logger(), 5)
	r.chainIDs.Store(wire.ServiceID(h.node.Name()) + uint64(r.start.UnixNano()))
	if r.checked = hooks.TestFailer() != nil; k.check != nil {
		r.checked = *k.check
	}
	r.declared.Store(&declaration{expire: k.expire})
	return r
}

// addLocked registers a kind with the node. announce may register its first handler, and fail.
func (h *Host) addLocked(r *registry, announce func() error) error {
	if err := extension.Of(h.node).Storage.DeclareStorage(r.name, r.durable); err != nil {
		return err
	}
	if !r.durable { // a durable kind needs no handoff, because a new owner loads from the store
		if err := h.node.OnHandoff(r.name, node.Handoff{
			Export: r.export, Import: r.importPartition, Drop: r.drop, Interrupt: r.interrupt,
			InterruptAfter: r.interruptAfter, Takeovers: r.takeovers,
		}); err != nil {
			return err
		}
	}
	if err := extension.Of(h.node).Kinds.Add(r.name, r.describe); err != nil {
		return err
	}
	if err := announce(); err != nil {
		return err
	}
	r.serveBuiltins()
	go r.sweep()
	h.all[r.name] = r
	return nil
}

// refusal returns an error while the node must not serve a kind.
func (h *Host) refusal(kind string) error {
	if why := extension.Of(h.node).Storage.Refusal(kind); why != "" {
		return rpc.Errorf(rpc.Unavailable, "%s refuses the call: %s", h.node.Name(), why)
	}
	return nil
}

func (h *Host) collect(s *metrics.Sink) {
	h.mu.Lock()
	all := slices.Collect(maps.Values(h.all))
	h.mu.Unlock()
	s.Family("meshnode_entities", "Entities in memory on this node. Steady growth means that idle entities are not evicted.", "kind")
	for _, r := range all {
		s.Gauge(float64(r.active.Load()), r.name)
	}
	s.Family("meshnode_entities_subscribers", "Subscriptions to the entities of this node.", "kind")
	for _, r := range all {
		subscribers, _ := r.feeds.Stats()
		s.Gauge(float64(subscribers), r.name)
	}
	s.Family("meshnode_entities_app_faults_total", "Calls that the app failed with an invalid response, a timeout or repeated crashes. Alert on any increase; the log names the key.", "kind", "cause")
	for _, r := range all {
		if r.app != nil {
			for _, cause := range slices.Sorted(maps.Keys(r.app.faults)) {
				s.Counter(r.app.faults[cause].Load(), r.name, string(cause))
			}
		}
	}
	for _, f := range []struct {
		name, help string
		value      func(*registry) uint64
	}{
		{"meshnode_entities_created_total", "Entities created or reloaded by a call. A rate far above that of new keys means that entities are evicted too early.", func(r *registry) uint64 { return r.created.Load() }},
		{"meshnode_entities_passivated_total", "Entities evicted for idleness or to stay within a limit. If creations rise at the same rate, evicted entities are being reloaded.", func(r *registry) uint64 { return r.passivated.Load() }},
		{"meshnode_entities_refused_total", "Calls rejected because a mailbox was full or the node reached its entity limit. An increase indicates a hot key or slow handlers.", func(r *registry) uint64 { return r.rejected.Load() }},
		{"meshnode_entities_shed_total", "Calls shed because they could not meet their deadline, or that timed out in a mailbox. An increase indicates a hot key or slow handlers.", func(r *registry) uint64 { return r.shed.Load() }},
		{"meshnode_entities_rollbacks_total", "Calls to durable entities that were rolled back and queued again after a failed commit. A sustained rate means that two nodes serve the same keys, or that the store is failing.", func(r *registry) uint64 { return r.reruns.Load() }},
		{"meshnode_entities_deduplicated_total", "Retried calls that were answered with the stored result of an earlier attempt. It rises when nodes crash.", func(r *registry) uint64 { return r.deduplicated.Load() }},
		{"meshnode_entities_state_errors_total", "Calls rejected because the state is undecodable, or was written by a newer version. Alert on any increase outside a rollout.", func(r *registry) uint64 { return r.stateErrors.Load() }},
		{"meshnode_entities_gaps_total", "Gap notices sent to subscribers. They follow moves, crashes and deletions; a sustained rate indicates slow subscribers.", func(r *registry) uint64 { _, gaps := r.feeds.Stats(); return gaps }},
	} {
		s.Family(f.name, f.help, "kind")
		for _, r := range all {
			s.Counter(f.value(r), r.name)
		}
	}
}
