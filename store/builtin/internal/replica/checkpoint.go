package replica

import (
	"math"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/meshnode/meshnode/internal/storage/disk"
)

// limits bound the memory and the log of a replica.
type limits struct {
	// A checkpoint starts when the memtable reaches keys or bytes. keys bounds the memory of bbolt's
	// transaction, which may copy a page for each.
	keys, bytes int
	log         int64 // a checkpoint truncates a log of this size; twice the size starts a checkpoint
	// The bytes of saved entries that stay in memory, so that replicas catch up without a snapshot:
	// always, for a replica that is silent, and for one that responds.
	retain, retainForSilent, retainForActive int
}

// checkpointInterval is the longest time for which a write is only in the log. lowSpaceInterval replaces it
// while space is low, because deletions free nothing before a checkpoint.
const checkpointInterval, lowSpaceInterval = time.Minute, time.Second

// limitsFor returns small limits for a simulated disk, so that short tests reach them.
func limitsFor(cfg *Config) limits {
	if cfg.FS != disk.System() && !cfg.RealLimits {
		return limits{keys: 64, bytes: 32 << 10, log: 16 << 10, retain: 4 << 10, retainForSilent: 16 << 10, retainForActive: 1 << 20}
	}
	return limits{keys: 48 << 10, bytes: 16 << 20, log: 32 << 20, retain: 4 << 20, retainForSilent: 64 << 20, retainForActive: 192 << 20}
}

// within lowers the limits so that the log and a checkpoint fit into the given bytes of a volume.
func (l limits) within(bytes int64) limits {
	const page, smallest = 4 << 10, 16 << 10
	bytes = max(bytes, smallest)
	l.log, l.bytes = min(l.log, bytes/4), int(min(int64(l.bytes), bytes/8))
	if bytes < 128<<20 {
		l.keys = min(l.keys, max(int(bytes/4/page), 64))
	}
	return l
}

type checkpointResult struct {
	index uint64
	err   error
}

// checkpointMeta refreshes the Counters of r.applied, and returns it encoded.
func (r *Replica) checkpointMeta() []byte {
	r.applied.Counters = r.machine.Counters
	return mustMarshal(r.applied)
}

// isMemtableFull reports whether the replica must accept no entries until its checkpoint is done.
func (r *Replica) isMemtableFull() bool {
	keys, size := r.machine.DB.Dirty()
	return r.checkpointDone != nil && (keys >= r.limits.keys || size >= r.limits.bytes)
}

// mustYield reports whether a call must wait for the checkpoint, to leave the rest of the memtable to small writes.
func (r *Replica) mustYield(c *call) bool {
	keys, size := r.machine.DB.Dirty()
	return c.bulk > 0 && r.checkpointDone != nil && (keys >= r.limits.keys/2 || size+c.bulk >= r.limits.bytes*3/4)
}

// throttleCatchUp makes a follower wait for its checkpoint once the memtable is far beyond its limit.
// One that catches up has many entries in its log already, and would otherwise apply them all, which
// makes the next checkpoint's memory unbounded.
func (r *Replica) throttleCatchUp() error {
	if keys, _ := r.machine.DB.Dirty(); r.checkpointDone == nil || r.isLeading() || keys < r.limits.keys*3/2 {
		return nil
	}
	return r.finishCheckpoint(<-r.checkpointDone)
}

// maybeCheckpoint starts a checkpoint if one is due. All applied entries must be in the log.
func (r *Replica) maybeCheckpoint() {
	if r.checkpointDone != nil {
		return
	}
	_, copying, _ := r.machine.DB.Compaction()
	if r.applied.Applied == r.saved && !copying {
		return
	}
	interval := checkpointInterval
	if r.space.low {
		interval = lowSpaceInterval
	}
	keys, size := r.machine.DB.Dirty()
	large := keys >= r.limits.keys || size >= r.limits.bytes || r.log.Size() >= 2*r.limits.log
	large = large || r.machine.DB.Skipped() >= 4*r.limits.keys // by then, the tombstones have cost as much as a checkpoint
	// Save a new configuration at once: a replica that fails to open reports the one in its checkpoint.
	if !large && !copying && r.applied.Config.Index <= r.saved && time.Since(r.lastCheckpoint) < interval {
		return
	}
	r.makeRoom(r.reserve() / 2)
	write, index := r.machine.DB.BeginCheckpoint(r.checkpointMeta(), r.machine.Now), r.applied.Applied
	if r.log.Size() >= r.limits.log {
		r.rotation = r.newRotation()
	}
	done, rotation := make(chan checkpointResult, 1), r.rotation
	r.checkpointDone, r.lastCheckpoint = done, time.Now()
	r.workers.Go(func() {
		began := time.Now()
		err := r.detectStall(write)
		r.cfg.Stats.Checkpoints.Observe(time.Since(began))
		if err == nil && rotation != nil {
			rotation.err = r.detectStall(func() error { return rotation.catchUp(r.cfg) })
		}
		done <- checkpointResult{index, err}
	})
}

// stallTimeout is how long a worker may wait for the disk before the replica stops responding.
const stallTimeout = 30 * time.Second

// detectStall calls write on the calling worker. If write exceeds stallTimeout, it also blocks the
// goroutine of Run, as a stalled sync of the log does, so that the others replace this replica.
func (r *Replica) detectStall(write func() error) error {
	done := make(chan error)
	defer close(done)
	defer time.AfterFunc(stallTimeout, func() { _ = r.submit(r.ctx, func() error { return <-done }) }).Stop()
	return write()
}

// finishCheckpoint releases the entries that the checkpoint has saved.
func (r *Replica) finishCheckpoint(result checkpointResult) error {
	r.checkpointDone = nil
	if result.err != nil {
		return result.err
	}
	r.machine.DB.EndCheckpoint()
	r.saved = result.index
	r.dropSaved()
	if r.rotation != nil {
		return r.finishRotation()
	}
	if size := r.log.Size(); size >= 2*r.limits.log || size >= r.limits.log && r.space.low {
		return r.truncateLog() // it cannot wait for the next checkpoint
	}
	return nil
}

// entries returns the stored entries from index lo up to and including hi.
func (r *Replica) entries(lo, hi uint64) []*raftpb.Entry {
	entries, _ := r.storage.Entries(lo, hi+1, math.MaxUint64) // fails only if there are none
	return entries
}

// truncateLog replaces the log by one without the saved entries.
func (r *Replica) truncateLog() error {
	_ = r.log.Close() // it is synced, and Windows cannot replace an open file
	log, err := createLog(r.cfg, logHead{Identity: r.id, Base: r.saved}, r.hard, r.entries(r.saved+1, r.lastIndex()))
	if err == nil {
		r.log = log
	}
	return err
}

// dropSaved drops saved entries from memory, except those that other replicas are likely to need.
func (r *Replica) dropSaved() {
	const entryOverhead = 128 // bytes
	first, _ := r.storage.FirstIndex()
	silent, active := r.saved, r.saved // the lowest acknowledged index: of all replicas, and of those that respond
	r.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if p := r.peers[id]; p != nil && r.isLeading() {
			silent = min(silent, pr.Match)
			if time.Since(p.lastResponse) < 10*r.cfg.ElectionTimeout {
				active = min(active, pr.Match)
			}
		}
	})
	entries, size := r.entries(first, r.saved), 0
	for i := len(entries) - 1; i >= 0; i-- {
		index := entries[i].GetIndex()
		size += entryOverhead + len(entries[i].Data)
		needed := index > silent && size <= r.limits.retainForSilent || index > active && size <= r.limits.retainForActive
		if size > r.limits.retain && !needed {
			_ = r.storage.Compact(index) // it is in range
			return
		}
	}
}

// storage is Raft's view of the log. Its snapshot is always the current state.
type storage struct {
	*raft.MemoryStorage
	replica *Replica
}

// Snapshot implements raft.Storage. The data is streamed separately; see sendSnapshot.
func (s storage) Snapshot() (*raftpb.Snapshot, error) { return s.replica.snapshotMetadata(), nil }
