package replica

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/meshnode/meshnode/internal/storage/disk"
	"github.com/meshnode/meshnode/store/builtin/internal/roster"
)

// compactRetry is the pause after a compaction has failed.
const compactRetry = 10 * time.Second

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
	free, total int64 // bytes, with the ballast as free; 0 if the system does not tell
	reusable    int64 // see kv.DB.Reusable
	ballast     int64 // the size of that file
	low         bool  // less than the reserve is available
	noRoom      bool  // a snapshot has not fitted beside the state
	deleted     bool  // the state file was deleted, and a compaction has yet to write it again

	waiting []chan<- error // for a compaction
	retryAt time.Time      // no compaction starts by itself before
}

func (s *space) notify(err error) {
	for _, c := range s.waiting {
		c <- err
	}
	s.waiting = nil
}

// reserve returns the bytes that must stay available. A checkpoint copies each page that it changes.
func (r *Replica) reserve() int64 {
	return min(r.space.total/5, 128<<20+min(r.machine.DB.Size(), 384<<20))
}

// measureSpace updates r.space, the ballast and the limits.
func (r *Replica) measureSpace() {
	s, fsys := &r.space, r.cfg.FS
	free, total, err := fsys.Space(r.cfg.Dir)
	if err != nil {
		return
	}
	s.total, s.reusable = total, r.machine.DB.Reusable()
	reserve, available := r.reserve(), free+s.ballast
	if ballast := min(reserve/2, available-reserve/8); ballast > s.ballast*5/4 && r.checkpointDone == nil {
		r.setBallast(ballast)
	}
	// Free pages count only in part, because the log cannot use them, and large values need adjacent ones.
	_, unsaved := r.machine.DB.Dirty()
	low := available-int64(unsaved)+min(max(s.reusable-reserve, 0), reserve/2) < reserve
	if low && !s.low {
		r.cfg.Log.Warn().Int64("free_bytes", available).Int64("reserve_bytes", reserve).Msg("the store's disk is nearly full")
	}
	s.free, s.low = available, low
	r.machine.DB.SetTight(available < 2*reserve)
	r.limits = limitsFor(r.cfg).within(min(available, reserve))
	if available+s.reusable < reserve { // even a deletion copies its page, whose other values may be large
		r.limits.keys = 1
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
	logDeleted := errors.Is(err, fs.ErrNotExist) || err == nil && id != r.log.ID()
	stateDeleted := r.saved > 0 && !fsys.Exists(r.cfg.path(stateFile))
	if !logDeleted && (!stateDeleted || r.space.deleted) {
		return nil
	}
	r.cfg.Log.Error().Str("dir", r.cfg.Dir).Msg("the store's files were deleted while in use; writing them again")
	r.space.deleted, r.space.ballast, r.space.retryAt = r.saved > 0, 0, time.Time{}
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
		lacks, responds := r.lacksSpace(), true
		if m.ID != r.id.ID {
			p := r.peers[m.ID]
			lacks, responds = p != nil && p.lacksSpace, p != nil && time.Since(p.lastResponse) < r.cfg.ElectionTimeout
		}
		anyLacks = anyLacks || lacks && responds
		return responds && !lacks
	})
	return anyLacks && slack < 0
}

// Compact rewrites the database without its free space, while the replica goes on.
func (r *Replica) Compact(ctx context.Context) error {
	done := make(chan error, 1)
	err := r.submit(ctx, func() error {
		r.space.waiting = append(r.space.waiting, done)
		return nil
	})
	if err != nil {
		return err
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// isCompactionDue reports whether a compaction should start without a request: it restores a deleted file,
// or it fits and returns more than half of a large one.
func (r *Replica) isCompactionDue() bool {
	s, size := &r.space, r.machine.DB.Size()
	used := size - s.reusable
	return (s.deleted || size >= 4*r.limits.log && used < size/2 && used+r.reserve()/2 < s.free) && !time.Now().Before(s.retryAt)
}

// maybeCompact starts, completes or aborts a compaction. The checkpoints in between do its work.
func (r *Replica) maybeCompact() error {
	if r.checkpointDone != nil {
		return nil
	}
	db, s := r.machine.DB, &r.space
	running, copying, err := db.Compaction()
	switch {
	case !running && r.applied.Applied == 0:
		s.notify(nil) // it has no data yet
		return nil
	case !running && (len(s.waiting) > 0 || r.isCompactionDue()):
		r.makeRoom(r.reserve())
		err = db.BeginCompaction(r.cfg.FS, r.cfg.path(compactFile), r.limits.bytes/2)
	case running && err == nil && s.free < r.reserve()/4:
		err = disk.ErrFull
	case running && err == nil && !copying && !r.cfg.FS.Exists(r.cfg.path(compactFile)):
		err = errors.New("its file was deleted")
	case running && err == nil:
		return r.finishCompaction()
	}
	if err != nil {
		db.AbortCompaction()
		r.cfg.Log.Warn().Err(err).Msg("cannot compact the store's database")
		s.retryAt = time.Now().Add(compactRetry)
		if errors.Is(err, disk.ErrFull) {
			err = fmt.Errorf("%w; a compaction needs free space for a second copy of the data", err)
		}
		s.notify(err)
	}
	return nil
}

func (r *Replica) finishCompaction() error {
	before := r.machine.DB.Size()
	done, err := r.machine.DB.FinishCompaction(r.cfg.path(stateFile))
	if !done {
		return err
	}
	r.cfg.Log.Info().Int64("before_bytes", before).Int64("state_bytes", r.machine.DB.Size()).Msg("compacted the store's database")
	r.space.deleted, r.space.reusable, r.space.retryAt = false, 0, time.Now().Add(compactRetry)
	err = r.truncateLog()
	if err == nil {
		r.publish()
	}
	r.space.notify(err)
	return err
}
