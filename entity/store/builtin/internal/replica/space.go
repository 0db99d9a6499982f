package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/roster"
	"github.com/meshnode/meshnode/internal/disk"
)

// compactRetry is the pause after a compaction, before one starts by itself.
const compactRetry = 10 * time.Second

// The reserve is baseReserveBytes plus the size of the database, up to maxReserveBytes and a fifth of the volume.
const (
	baseReserveBytes = 128 << 20
	maxReserveBytes  = 512 << 20
)

// keysPerTxn is about how many scattered keys a deletion changes.
const keysPerTxn = 4

// space is the state of a replica's volume and files.
//
// The replica needs a reserve for its log and its checkpoints. Half of it is the ballast: a file that
// keeps other programs from taking it. When the volume is full, the replica shrinks that file by as much
// as it is about to write. The other fractions of the reserve are:
//
//	1/2   the most that a checkpoint writes, and what an automatic compaction must leave free
//	1/4   the most that the log takes (limits.within), and where a running compaction aborts
//	1/8   what the ballast leaves free when it grows
//	1/16  the margin of each write
type space struct {
	// free and total are in bytes, and the ballast counts as free. They are 0 if the system does not tell.
	free  int64
	total int64
	// reusable is kv.DB.Reusable.
	reusable int64
	// ballast is the size of that file.
	ballast int64
	// low means that less than the reserve is available.
	low bool
	// noRoom means that a snapshot has not fitted beside the state.
	noRoom bool
	// deleted means that the state file was deleted, and a compaction has yet to write it again.
	deleted bool

	// waiting are the callers of Compact.
	waiting []chan<- error
	// retryAt is the earliest time at which a compaction starts by itself.
	retryAt time.Time
}

// notify gives the callers of Compact their result.
func (s *space) notify(err error) {
	for _, c := range s.waiting {
		c <- err
	}
	s.waiting = nil
}

// reserve returns the bytes that must stay available. A checkpoint copies each page that it changes.
func (r *Replica) reserve() int64 {
	return min(baseReserveBytes+r.machine.DB.Size(), maxReserveBytes, r.space.total/5)
}

// measureSpace updates r.space, the ballast and the limits.
func (r *Replica) measureSpace() {
	free, total, err := r.cfg.FS.Space(r.cfg.Dir)
	if err != nil {
		return
	}
	s := &r.space
	s.total = total
	s.reusable = r.machine.DB.Reusable()
	reserve := r.reserve()
	available := free + s.ballast

	// The ballast grows only by large steps, and never while a checkpoint may need the space.
	ballast := min(reserve/2, available-reserve/8)
	worthGrowing := ballast > s.ballast*5/4
	if worthGrowing && r.checkpointDone == nil {
		r.setBallast(ballast)
	}

	// Free pages count only in part, because the log cannot use them, and large values need adjacent ones.
	usablePages := min(max(s.reusable-reserve, 0), reserve/2)
	_, unsaved := r.machine.DB.Dirty()
	low := available+usablePages-int64(unsaved) < reserve
	if low && !s.low {
		r.cfg.Log.Warn().Int64("free_bytes", available).Int64("reserve_bytes", reserve).
			Msg("the store's disk is nearly full")
	}
	s.free = available
	s.low = low

	r.machine.DB.SetTight(available < 2*reserve)
	r.limits = limitsFor(r.cfg).within(min(available, reserve))
	if available+s.reusable < reserve {
		r.limits.keys = 1 // Even a deletion copies its page, whose other values may be large.
	}
}

func (r *Replica) setBallast(size int64) {
	if r.cfg.FS.Reserve(r.cfg.path(ballastFile), size) == nil {
		r.space.ballast = size
	}
}

// makeRoom takes from the ballast what the volume lacks for a write of the given size.
func (r *Replica) makeRoom(bytes int64) {
	s := &r.space
	if keep := max(s.free-bytes-r.reserve()/16, 0); keep < s.ballast {
		r.setBallast(keep)
	}
}

// watchDisk measures the space, and notices files that were deleted, or replaced by copies. Those that are
// open still hold all data, so it writes them again.
func (r *Replica) watchDisk() error {
	r.measureSpace()
	fsys := r.cfg.FS
	id, err := fsys.ID(r.cfg.path(logFile))
	logReplaced := err == nil && id != r.log.ID()
	logDeleted := logReplaced || errors.Is(err, fs.ErrNotExist)
	stateDeleted := r.saved > 0 && !fsys.Exists(r.cfg.path(stateFile))
	stateNewlyDeleted := stateDeleted && !r.space.deleted
	if !logDeleted && !stateNewlyDeleted {
		return nil
	}

	r.cfg.Log.Error().Str("dir", r.cfg.Dir).Msg("the store's files were deleted while in use; writing them again")
	r.space.deleted = r.saved > 0
	r.space.ballast = 0
	r.space.retryAt = time.Time{}
	if err := fsys.MkdirAll(r.cfg.Dir); err != nil {
		return err
	}
	return r.truncateLog()
}

// lacksSpace reports whether the replica should not be given more data.
func (r *Replica) lacksSpace() bool { return r.space.low || r.space.deleted }

// isFull reports whether the leader's quorum depends on a voter that lacks space.
func (r *Replica) isFull() bool {
	anyLacks := false
	slack := r.applied.Config.Slack(func(m roster.Member) bool {
		lacks := r.lacksSpace()
		responds := true
		if m.ID != r.id.ID {
			p := r.peers[m.ID]
			lacks = p != nil && p.lacksSpace
			responds = p != nil && time.Since(p.lastResponse) < r.cfg.ElectionTimeout
		}
		if lacks && responds {
			anyLacks = true
		}
		return responds && !lacks
	})
	return anyLacks && slack < 0
}

// Compact rewrites the database without its free space, while the replica goes on.
func (r *Replica) Compact(ctx context.Context) error {
	return r.awaitTask(ctx, func(done chan<- error) { r.space.waiting = append(r.space.waiting, done) })
}

// isCompactionDue reports whether a compaction should start without a request: it restores a deleted file,
// or it fits and returns more than half of a large one.
func (r *Replica) isCompactionDue() bool {
	s := &r.space
	if time.Now().Before(s.retryAt) || r.health.damage != "" {
		return false
	}
	if s.deleted {
		return true
	}

	size := r.machine.DB.Size()
	used := size - s.reusable
	large := size >= 4*r.limits.log
	mostlyUnused := used < size/2
	return large && mostlyUnused && r.shortfall() == 0
}

// shortfall returns the bytes that the volume lacks for a compaction.
func (r *Replica) shortfall() int64 {
	if r.space.total == 0 {
		return 0
	}
	return max(r.machine.DB.Size()-r.space.reusable+r.reserve()/2-r.space.free, 0)
}

// capacity returns the size to which the database can grow, or 0 if that is unknown.
func (r *Replica) capacity() int64 {
	if r.space.total == 0 {
		return 0
	}
	room := r.space.free + r.machine.DB.Size()
	return max(room-min((baseReserveBytes+room)/2, maxReserveBytes, r.space.total/5), 1)
}

// boundMemtable saves the memtable between two entries of rd, if its checkpoint might otherwise outgrow the reserve. A
// replica that starts or catches up applies many entries at once.
func (r *Replica) boundMemtable(rd *raft.Ready) error {
	if keys, _ := r.machine.DB.Dirty(); !r.space.low || keys < r.limits.keys {
		return nil
	}
	if rd.MustSync { // A checkpoint needs its entries in the log.
		r.hard = cmp.Or(rd.HardState, r.hard)
		if err := r.persist(rd.Entries); err != nil {
			return err
		}
		rd.MustSync = false
		rd.Entries = nil
	}
	if r.checkpointDone != nil {
		if err := r.finishCheckpoint(<-r.checkpointDone); err != nil {
			return err
		}
	}
	r.measureSpace()
	r.maybeCheckpoint()
	return nil
}

// maybeCompact starts, completes or aborts a compaction. The checkpoints in between do its work.
func (r *Replica) maybeCompact() error {
	if r.checkpointDone != nil {
		return nil
	}

	running, copying, err := r.machine.DB.Compaction()
	switch {
	case !running && r.applied.Applied == 0:
		r.space.notify(nil) // The replica has no data yet.
		return nil
	case !running && (len(r.space.waiting) > 0 || r.isCompactionDue()):
		r.makeRoom(r.reserve())
		err = r.machine.DB.BeginCompaction(r.cfg.FS, r.cfg.path(compactFile), r.limits.bytes/2)
	case running && err == nil:
		err = r.checkCompaction(copying)
		if err == nil {
			return r.finishCompaction()
		}
	}

	if err != nil {
		r.abortCompaction(err)
	}
	return nil
}

// checkCompaction returns why a running compaction cannot go on, or nil.
func (r *Replica) checkCompaction(copying bool) error {
	if r.space.free < r.reserve()/4 {
		return disk.ErrFull
	}
	if !copying && !r.cfg.FS.Exists(r.cfg.path(compactFile)) {
		return errors.New("its file was deleted")
	}
	return nil
}

func (r *Replica) abortCompaction(cause error) {
	r.machine.DB.AbortCompaction()
	r.cfg.Log.Warn().Err(cause).Msg("cannot compact the store's database")
	r.space.retryAt = time.Now().Add(compactRetry)
	if errors.Is(cause, disk.ErrFull) {
		cause = fmt.Errorf("%w; a compaction needs free space for a second copy of the data", cause)
	}
	if errors.Is(cause, disk.ErrCorrupt) {
		r.noteDamage(kv.Damage{Err: cause})
	}
	r.space.notify(cause)
}

// finishCompaction replaces the database by its copy, if that is complete.
func (r *Replica) finishCompaction() error {
	before := r.machine.DB.Size()
	done, err := r.machine.DB.FinishCompaction(r.cfg.path(stateFile))
	if !done {
		return err
	}

	r.cfg.Log.Info().Int64("before_bytes", before).Int64("state_bytes", r.machine.DB.Size()).
		Msg("compacted the store's database")
	r.space.deleted = false
	r.space.reusable = 0
	r.space.retryAt = time.Now().Add(compactRetry)
	err = r.truncateLog()
	if err == nil {
		r.publish()
	}
	r.space.notify(err)
	return err
}
