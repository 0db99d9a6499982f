package replica

import (
	"runtime"
	"sync"

	"github.com/meshnode/meshnode/entity/store/builtin/internal/redo"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/state"
)

// rotation prepares the log that follows a checkpoint. The checkpoint's worker copies the entries that arrive
// meanwhile, which can be megabytes, so that commits wait only for the last few.
//
// Invariant: log and pending together hold the hard state, and all entries after the checkpoint.
type rotation struct {
	log *redo.Log // in nextLogFile; the worker owns it and err until the checkpoint is done
	err error

	mu      sync.Mutex
	pending [][]byte // records
}

// newRotation returns the rotation for a checkpoint that begins now.
func (r *Replica) newRotation() *rotation {
	head := logHead{Identity: r.id, Node: r.cfg.Node, Base: r.applied.Applied, Format: r.machine.Format}
	return &rotation{pending: [][]byte{mustMarshal(head), logRecord(r.hard, r.entries(head.Base+1, r.lastIndex()))}}
}

func (n *rotation) add(record []byte) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.pending = append(n.pending, record)
}

// take removes the first pending records, as many as one sync should cover.
func (n *rotation) take() (records [][]byte, more bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	const maxSyncBytes = 4 * state.PieceBytes
	size := 0
	for len(n.pending) > 0 && size < maxSyncBytes {
		record := n.pending[0]
		n.pending = n.pending[1:]
		records = append(records, record)
		size += len(record)
	}
	return records, len(n.pending) > 0
}

// catchUp writes records until few are pending. It ends, because a full memtable stops new entries.
func (n *rotation) catchUp(cfg *Config) (err error) {
	records, more := n.take()
	n.log, err = redo.Create(cfg.FS, cfg.path(nextLogFile), records...)
	for more && err == nil {
		records, more = n.take()
		err = n.log.Append(records...)
	}
	return err
}

// finishRotation replaces the log. If the new file has failed, or was deleted, it writes another.
func (r *Replica) finishRotation() error {
	n := r.rotation
	old := r.log
	if n.err == nil && len(n.pending) > 0 {
		n.err = n.log.Append(n.pending...)
	}
	if runtime.GOOS == "windows" { // it cannot replace an open file
		_ = old.Close()
	}
	if n.err == nil {
		n.err = n.log.Move(r.cfg.FS, r.cfg.path(nextLogFile), r.cfg.path(logFile))
	}
	if n.err != nil {
		r.abortRotation()
		return r.truncateLog()
	}

	r.log = n.log
	r.rotation = nil
	r.workers.Go(func() { _ = old.Close() }) // frees its blocks, which takes milliseconds
	return nil
}

// abortRotation deletes the new log, if there is one. No checkpoint may be running.
func (r *Replica) abortRotation() {
	if n := r.rotation; n != nil && n.log != nil {
		_ = n.log.Close()
		_ = r.cfg.FS.Remove(r.cfg.path(nextLogFile))
	}
	r.rotation = nil
}
