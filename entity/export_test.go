package entity

import (
	"maps"
	"slices"
)

// Waiting returns how many calls wait for an entity.
func (h *Host) Waiting(kind, key string) int {
	h.mu.Lock()
	r := h.all[kind]
	h.mu.Unlock()
	sh := r.shard(h.node.ClusterTable().Partition(key))
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if e := sh.all[key]; e != nil {
		return int(e.queued)
	}
	return 0
}

// Active returns the keys of the entities in the host's memory.
func (h *Host) Active(kind string) (keys []string) {
	h.mu.Lock()
	r := h.all[kind]
	h.mu.Unlock()
	for i := range r.shards {
		if sh := r.shards[i].Load(); sh != nil {
			sh.mu.Lock()
			keys = slices.AppendSeq(keys, maps.Keys(sh.all))
			sh.mu.Unlock()
		}
	}
	return keys
}

// Shed returns how many calls of a kind were shed.
func (h *Host) Shed(kind string) uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.all[kind].shed.Load()
}

// Reruns returns how many calls of a kind were rolled back and queued again.
func (h *Host) Reruns(kind string) uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.all[kind].reruns.Load()
}
