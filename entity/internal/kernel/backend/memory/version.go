package memory

import (
	"context"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/entity/store"
)

// version is 0 if the entity does not exist.
func (e *entity) version() store.Version {
	if e == nil || e.state.Data == nil {
		return 0
	}
	return store.Version(e.written)
}

// Unchanged also counts as a use, so that a watched entity is not evicted as idle.
func (b *Backend) Unchanged(_ context.Context, entities []backend.Known) ([]bool, error) {
	table := b.cfg.Node.ClusterTable()
	unchanged := make([]bool, len(entities))
	for i, known := range entities {
		sh := b.ownShard(table.Partition(known.Key))
		if known.Call != nil {
			sh = b.shardOf(known.Call)
		}
		sh.mu.Lock()
		e := sh.entities[known.Key]
		if unchanged[i] = e.version() == known.Version; e != nil {
			e.lastUsed = b.seconds()
		}
		sh.mu.Unlock()
	}
	return unchanged, nil
}

func (b *Backend) Lineage(c *backend.Call) uint64 {
	sh := b.shardOf(c)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.lineage == 0 {
		sh.lineage = b.lineages.Add(1)
	}
	return sh.lineage
}
