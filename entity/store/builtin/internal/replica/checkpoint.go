package replica

import (
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/meshnode/meshnode/entity/store/builtin/internal/roster"
	"github.com/meshnode/meshnode/internal/disk"
)

// limits bound the memory and the log of a replica.
type limits struct {
	// A checkpoint starts when the memtable reaches keys or bytes. keys bounds the memory of bbolt's
	// transaction, which may copy a page for each.
	keys  int
	bytes int
	// log is the size in bytes at which a checkpoint truncates the log. Twice the size starts a checkpoint.
	log int64

	// These are the bytes of saved entries that stay in memory, so that replicas catch up without a snapshot.
	retain          int // always
	retainForSilent int // for a replica that is silent
	retainForActive int // for one that responds

	// These are the bytes of entries at which the leader drops proposals, and stops sending to one follower.
	uncommitted uint64
	inFlight    uint64
}

const (
	// checkpointInterval is the longest time for which a write is only in the log.
	checkpointInterval = time.Minute
	// lowSpaceInterval replaces it while space is low, because deletions free nothing before a checkpoint.
	lowSpaceInterval = time.Second
)

// limitsFor returns small limits for a simulated disk, so that short tests reach them.
func limitsFor(cfg *Config) limits {
	if cfg.FS != disk.System() && !cfg.RealLimits {
		return limits{
			keys:            64,
			bytes:           32 << 10,
			log:             16 << 10,
			retain:          4 << 10,
			retainForSilent: 16 << 10,
			retainForActive: 1 << 20,
			uncommitted:     64 << 20,
			inFlight:        32 << 20,
		}
	}
	return limitsForShare(cfg.Memory.Share())
}

// within lowers the limits so that the log and a checkpoint fit into the given bytes of a volume.
func (l limits) within(bytes int64) limits {
	const (
		minBytes = 16 << 10
		minKeys  = 64
	)
	bytes = max(bytes, minBytes)
	l.log = min(l.log, bytes/4)
	l.bytes = int(min(int64(l.bytes), bytes/8))
	if bytes < baseReserveBytes {
		pages := int(bytes / 4 / pageBytes) // A checkpoint may copy one for each key.
		l.keys = min(l.keys, max(pages, minKeys))
	}
	return l
}

// isDueEarly staggers the checkpoints of many keys. All replicas apply the same entries, so they would reach a limit
// together, and no majority would be undisturbed. Instead, each starts a sixteenth earlier than the one before it.
// rank is this replica's index among the members, keys the number in its memtable, and age the time since its
// last checkpoint.
func (l limits) isDueEarly(rank, keys int, age time.Duration) bool {
	const manyKeys = 1024
	sixteenths := 16 - rank%8
	return keys >= manyKeys && (keys >= l.keys/16*sixteenths || age >= checkpointInterval/16*time.Duration(sixteenths))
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
	full := keys >= r.limits.keys || size >= r.limits.bytes
	return full && r.checkpointDone != nil
}

// mustYield reports whether a call must wait for the checkpoint, to leave the rest of the memtable to small writes.
func (r *Replica) mustYield(c *call) bool {
	if c.bulk == 0 || r.checkpointDone == nil {
		return false
	}
	keys, size := r.machine.DB.Dirty()
	return keys >= r.limits.keys/2 || size+c.bulk >= r.limits.bytes*3/4
}

// throttleCatchUp makes a follower wait for its checkpoint once the memtable is far beyond its limit.
// One that catches up has many entries in its log already, and would otherwise apply them all, which
// makes the next checkpoint's memory unbounded.
func (r *Replica) throttleCatchUp() error {
	if r.checkpointDone == nil || r.isLeading() {
		return nil
	}
	if keys, _ := r.machine.DB.Dirty(); keys < r.limits.keys*3/2 {
		return nil
	}
	return r.finishCheckpoint(<-r.checkpointDone)
}

// isCheckpointDue reports whether to start a checkpoint, given that none is running.
func (r *Replica) isCheckpointDue() bool {
	if _, copying, _ := r.machine.DB.Compaction(); copying {
		return true // Each checkpoint copies a part.
	}
	if r.applied.Applied == r.saved {
		return false
	}

	keys, size := r.machine.DB.Dirty()
	memtableFull := keys >= r.limits.keys || size >= r.limits.bytes
	logFull := r.log.Size() >= 2*r.limits.log
	// At this point, skipping tombstones has cost as much as a checkpoint.
	manyTombstones := r.machine.DB.Skipped() >= 4*r.limits.keys
	// A replica that fails to open reports the configuration in its checkpoint, so a new one is saved at once.
	newConfig := r.applied.Config.Index > r.saved
	if memtableFull || logFull || manyTombstones || newConfig {
		return true
	}
	rank := slices.IndexFunc(r.applied.Config.Members, func(m roster.Member) bool { return m.ID == r.id.ID })
	if r.limits.isDueEarly(rank, keys, time.Since(r.lastCheckpoint)) {
		return true
	}

	interval := checkpointInterval
	if r.space.low {
		interval = lowSpaceInterval
	}
	return time.Since(r.lastCheckpoint) >= interval
}

// maybeCheckpoint starts a checkpoint if one is due. All applied entries must be in the log.
func (r *Replica) maybeCheckpoint() {
	if r.checkpointDone != nil || !r.isCheckpointDue() {
		return
	}

	r.makeRoom(r.reserve() / 2)
	r.memory.checkpoint = r.sizeOfCheckpoint()
	write := r.machine.DB.BeginCheckpoint(r.checkpointMeta(), r.machine.Now)
	if r.log.Size() >= r.limits.log {
		r.rotation = r.newRotation()
	}
	done := make(chan checkpointResult, 1)
	r.checkpointDone = done
	r.lastCheckpoint = time.Now()

	// The worker must not read these fields.
	index := r.applied.Applied
	rotation := r.rotation
	r.workers.Go(func() {
		began := time.Now()
		err := r.detectStall(write)
		r.cfg.Stats.Checkpoints.Observe(time.Since(began))
		if err == nil && rotation != nil {
			rotation.err = r.detectStall(func() error { return rotation.catchUp(r.cfg) })
		}
		done <- checkpointResult{index: index, err: err}
	})
}

// stallTimeout is how long a worker may wait for the disk before the replica stops responding.
const stallTimeout = 30 * time.Second

// detectStall calls write on the calling worker. If write exceeds stallTimeout, it also blocks the
// goroutine of Run, as a stalled sync of the log does, so that the others replace this replica.
func (r *Replica) detectStall(write func() error) error {
	done := make(chan error)
	defer close(done)
	watchdog := time.AfterFunc(stallTimeout, func() {
		_ = r.submit(r.ctx, func() error { return <-done })
	})
	defer watchdog.Stop()
	return write()
}

// finishCheckpoint releases the entries that the checkpoint has saved.
func (r *Replica) finishCheckpoint(result checkpointResult) error {
	r.checkpointDone = nil
	r.memory.checkpoint = 0
	if result.err != nil {
		return result.err
	}
	r.machine.DB.EndCheckpoint()
	r.saved = result.index
	r.dropSaved()
	if r.rotation != nil {
		return r.finishRotation()
	}

	size := r.log.Size()
	cannotAwaitRotation := size >= 2*r.limits.log || (size >= r.limits.log && r.space.low)
	if cannotAwaitRotation {
		return r.truncateLog()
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
	log, err := createLog(r.cfg, logHead{Identity: r.id, Base: r.saved, Format: r.machine.Format}, r.hard, r.entries(r.saved+1, r.lastIndex()))
	if err == nil {
		r.log = log
	}
	return err
}

// dropSaved drops saved entries from memory, except those that other replicas are likely to need.
func (r *Replica) dropSaved() {
	// A replica counts as silent after so many election timeouts without a response.
	const silentTimeouts = 10
	defer r.recountEntries()

	// These are the lowest indexes that were acknowledged: by any replica, and by one that responds.
	lowest := r.saved
	lowestActive := r.saved
	r.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		p := r.peers[id]
		if p == nil || !r.isLeading() {
			return
		}
		lowest = min(lowest, pr.Match)
		if time.Since(p.lastResponse) < silentTimeouts*r.cfg.ElectionTimeout {
			lowestActive = min(lowestActive, pr.Match)
		}
	})

	first, _ := r.storage.FirstIndex()
	size := 0
	for _, entry := range slices.Backward(r.entries(first, r.saved)) {
		index := entry.GetIndex()
		size += sizeOfEntry(entry)
		forSilent := index > lowest && size <= r.limits.retainForSilent
		forActive := index > lowestActive && size <= r.limits.retainForActive
		if size > r.limits.retain && !forSilent && !forActive {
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
