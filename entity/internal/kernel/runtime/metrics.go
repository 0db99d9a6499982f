package runtime

import (
	"sync/atomic"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/internal/observability/metrics"
)

// stats counts the calls of one kind.
type stats struct {
	backend.Stats

	queries      atomic.Uint64
	emitted      atomic.Uint64
	rejected     atomic.Uint64
	shed         atomic.Uint64
	faults       atomic.Uint64
	rollbacks    atomic.Uint64
	deduplicated atomic.Uint64
	forwarded    atomic.Uint64
	held         atomic.Uint64
	stateErrors  atomic.Uint64
	rowsWritten  atomic.Uint64
	rowErrors    atomic.Uint64
}

func (k *Kind) collect(s *metrics.Sink) {
	s.Family("meshnode_entities", "Entities in memory on this node. Steady growth means that idle entities are not evicted.", "kind")
	s.Gauge(float64(k.stats.Active.Load()), k.cfg.Name)
	for _, f := range []struct {
		name, help string
		value      *atomic.Uint64
	}{
		{"meshnode_entities_created_total", "Entities created or reloaded by a call. A rate far above that of new keys means that entities are evicted too early.", &k.stats.Created},
		{"meshnode_entities_passivated_total", "Entities evicted for idleness or to stay within a limit. If creations rise at the same rate, evicted entities are being reloaded.", &k.stats.Evicted},
		{"meshnode_entities_refused_total", "Calls rejected because a mailbox was full or the node reached its entity limit. An increase indicates a hot key or slow handlers.", &k.stats.rejected},
		{"meshnode_entities_memory_full_total", "Calls refused because they would grow an in-memory entity beyond the node's share for those. Alert on any increase, and raise the memory limit or add nodes.", &k.stats.MemoryFull},
		{"meshnode_entities_shed_total", "Calls shed because they could not meet their deadline, or that timed out in a mailbox. An increase indicates a hot key or slow handlers.", &k.stats.shed},
		{"meshnode_entities_rollbacks_total", "Calls to durable entities that were rolled back and queued again after a failed commit. A sustained rate means that two nodes serve the same keys, or that the store is failing.", &k.stats.rollbacks},
		{"meshnode_entities_faults_injected_total", "Handlers and steps that ran a second time because faults are turned on. It must be 0 in production.", &k.stats.faults},
		{"meshnode_entities_deduplicated_total", "Retried calls that were answered with the stored result of an earlier attempt. It rises when nodes crash.", &k.stats.deduplicated},
		{"meshnode_entities_relayed_total", "Calls that another member has served for this node, because a state has a newer schema, or a rollout holds back this node's. If it rises after a deploy, this node still runs old code.", &k.stats.forwarded},
		{"meshnode_entities_migrations_held_total", "Calls that have failed because they would migrate an entity, which a rollout forbids. After an aborted rollout, these are the transactions over a migrated entity and one that is not.", &k.stats.held},
		{"meshnode_entities_state_errors_total", "Calls rejected because the state cannot be encoded, decoded or indexed, or was written by a newer version. Alert on any increase outside a rollout.", &k.stats.stateErrors},
		{"meshnode_entities_queries_total", "Queries served. Unless it is a cached read, each one of a durable kind reads the store.", &k.stats.queries},
		{"meshnode_entities_queries_overtaken_total", "Runs of queries that a commit overtook while they read rows or other entities. Their next runs may delay commits, so a high rate slows a hot key.", &k.stats.Overtaken},
		{"meshnode_entities_rows_written_total", "Rows that successful handlers have set, pushed or deleted. Its rate tells how fast collections can grow.", &k.stats.rowsWritten},
		{"meshnode_entities_row_loads_total", "Pages of rows that were not cached, and so were read from the store. Many per call mean that a handler should read one range instead.", &k.stats.RowLoads},
		{"meshnode_entities_row_errors_total", "Operations on collections that exceeded a limit, had an invalid key, or met a row that cannot be decoded. An increase indicates a bug in a handler, or unchecked input.", &k.stats.rowErrors},
		{"meshnode_entities_emitted_total", "Transient events emitted. If gaps rise with it, subscribers cannot keep up.", &k.stats.emitted},
	} {
		s.Family(f.name, f.help, "kind")
		s.Counter(f.value.Load(), k.cfg.Name)
	}
}
