package entity

import (
	"maps"
	"slices"
)

// Waiting returns how many calls wait for an entity.
func (h *Host) Waiting(kind, key string) int {
	h.mu.Lock()
	p := h.all[kind]
	h.mu.Unlock()
	at := p.part(h.node.Table().Partition(key))
	at.mu.Lock()
	defer at.mu.Unlock()
	if e := at.all[key]; e != nil {
		return int(e.waits)
	}
	return 0
}

// Active returns the keys of the entities in the host's memory.
func (h *Host) Active(kind string) (keys []string) {
	h.mu.Lock()
	p := h.all[kind]
	h.mu.Unlock()
	for i := range p.parts {
		if at := p.parts[i].Load(); at != nil {
			at.mu.Lock()
			keys = slices.AppendSeq(keys, maps.Keys(at.all))
			at.mu.Unlock()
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
