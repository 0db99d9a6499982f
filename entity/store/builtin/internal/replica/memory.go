package replica

import "go.etcd.io/raft/v3/raftpb"

// Sizes are in bytes.
const (
	pageBytes          = 4 << 10 // of bbolt
	entryOverheadBytes = 128
	itemOverheadBytes  = 128 // in a memtable
)

// limitsForShare returns the limits for the store's share of the node's memory.
func limitsForShare(share int64) limits {
	const (
		// Below minShare, an entry may not fit. Above fullShare, larger limits would only make checkpoints and
		// restarts slower.
		minShare  = 16 << 20
		fullShare = 256 << 20
		// maxRetained fits into an int of 32 bits.
		maxRetained = 1 << 30
	)
	share = max(share, minShare)
	capped := int(min(share, fullShare))
	return limits{
		keys:            capped / 4 * 3 / pageBytes,
		bytes:           capped / 16,
		log:             int64(capped / 8),
		retain:          capped / 64,
		retainForSilent: capped / 4,
		// A replica needs another snapshot if more than this is written while it receives one, so this has no cap.
		retainForActive: int(min(share/4*3, maxRetained)),
		uncommitted:     uint64(capped / 4),
		inFlight:        uint64(capped / 8),
	}
}

// memoryUse estimates the memory of a replica, in bytes. Its limits bound that. The count only tells the node's caches
// how much is left for them.
type memoryUse struct {
	// entries is the size of those in storage. It includes overwritten ones, until the next recountEntries.
	entries int
	// checkpoint is what the running checkpoint holds, or 0.
	checkpoint int
	// counted is what Config.Memory has for the replica.
	counted int
}

func sizeOfEntry(e *raftpb.Entry) int { return entryOverheadBytes + len(e.Data) }

func sizeOfEntries(entries []*raftpb.Entry) (size int) {
	for _, e := range entries {
		size += sizeOfEntry(e)
	}
	return size
}

// recountEntries measures the entries in storage. Call it after some were dropped.
func (r *Replica) recountEntries() {
	first, _ := r.storage.FirstIndex()
	r.memory.entries = sizeOfEntries(r.entries(first, r.lastIndex()))
}

func (r *Replica) sizeOfMemtable() int {
	keys, size := r.machine.DB.Dirty()
	return keys*itemOverheadBytes + size
}

// sizeOfCheckpoint estimates the memory of a checkpoint that begins now: the frozen memtable, its encoding, and the
// pages that it changes.
func (r *Replica) sizeOfCheckpoint() int {
	keys, _ := r.machine.DB.Dirty()
	pages := min(int64(keys)*pageBytes, r.machine.DB.Size())
	return 2*r.sizeOfMemtable() + int(pages)
}

// countMemory reports the replica's memory to the node's budget.
func (r *Replica) countMemory() {
	m := &r.memory
	total := m.entries + r.sizeOfMemtable() + m.checkpoint
	r.cfg.Memory.Add(total - m.counted)
	m.counted = total
}
