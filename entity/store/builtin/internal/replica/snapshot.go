package replica

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/state"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/disk"
)

// sendSnapshot streams the current state to a replica, while this one goes on applying entries.
func (r *Replica) sendSnapshot(m *raftpb.Message, node string) {
	snapshot, err := r.machine.DB.Snapshot(r.machine.Now)
	if err != nil {
		r.node.ReportSnapshot(m.GetTo(), raft.SnapshotFailure)
		return
	}
	m.Snapshot = r.snapshotMetadata()
	m.Snapshot.Data = r.checkpointMeta()
	ctx := r.leaderCtx
	log := r.cfg.Log.With().Str("member", node).Uint64("index", r.applied.Applied).Logger()
	r.workers.Go(func() {
		began := time.Now()
		dump := func(send func([]byte) error) error { return state.Dump(snapshot, send) }
		err := r.cfg.Network.SendSnapshot(ctx, node, r.encodePacket(m), dump)
		snapshot.Close()
		r.ReportDamage(err)

		result := raft.SnapshotFailure
		if err == nil {
			result = raft.SnapshotFinish
			r.cfg.Stats.SnapshotsSent.Add(1)
			log.Info().Dur("took_ms", time.Since(began)).Msg("sent a snapshot of the store")
		} else if ctx.Err() == nil {
			log.Warn().Err(err).Msg("failed to send a snapshot of the store")
			pause.Sleep(ctx, r.cfg.ElectionTimeout) // Raft retries as soon as the failure is reported
		}
		_ = r.submit(ctx, func() error {
			r.node.ReportSnapshot(m.GetTo(), result)
			return nil
		})
	})
}

// ReceiveSnapshot receives the snapshot that p announces, and passes it to Raft. next returns its
// chunks, and then io.EOF. The replica's state changes only if all chunks arrive.
func (r *Replica) ReceiveSnapshot(ctx context.Context, p Packet, next func() ([]byte, error)) error {
	m := p.messages[0]
	var meta checkpoint
	if m.GetType() != raftpb.MsgSnap || json.Unmarshal(m.GetSnapshot().GetData(), &meta) != nil {
		return state.ErrMalformed
	}
	if err := meta.CheckFormat(r.cfg.Format); err != nil {
		// The error also stops the replica, which could not follow this leader anyway.
		return cmp.Or(r.submit(ctx, func() error { return err }), err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	// A worker owns the file, so that Run can return while a stalled sender blocks next.
	const bufferedChunks = 4
	chunks := make(chan []byte, bufferedChunks)
	done := make(chan error, 1)
	err := r.submit(ctx, func() error {
		if r.abortReceive != nil {
			if m.GetTerm() >= r.hard.GetTerm() {
				r.abortReceive() // The other sender may be frozen. The current leader tries again.
			}
			done <- errors.New("the replica is receiving another snapshot")
			return nil
		}
		r.abortReceive = cancel
		maxDirty := r.limits.bytes / 2 // A worker must not read r.limits.
		r.workers.Go(func() { done <- r.receive(ctx, p, chunks, maxDirty) })
		return nil
	})
	if err != nil {
		return err
	}
	return forwardChunks(next, chunks, done)
}

// forwardChunks passes the chunks of next to a worker, and returns the worker's result, or the error of next. The
// worker succeeds only after chunks is closed.
func forwardChunks(next func() ([]byte, error), chunks chan<- []byte, done <-chan error) error {
	for {
		chunk, err := next()
		if errors.Is(err, io.EOF) {
			close(chunks)
			return <-done
		}
		if err != nil {
			return err
		}
		select {
		case chunks <- bytes.Clone(chunk):
		case err := <-done:
			return err
		}
	}
}

// errTransfer marks the failures of a snapshot that are not the fault of the receiver's disk.
var errTransfer = errors.New("the snapshot is incomplete or malformed")

// receive writes the chunks to snapshotFile, and then passes the snapshot's message to Raft.
func (r *Replica) receive(ctx context.Context, in Packet, chunks <-chan []byte, maxDirty int) error {
	var db *kv.DB
	err := r.detectStall(func() error {
		err := r.cfg.FS.Remove(r.cfg.path(snapshotFile)) // in case an earlier attempt to remove it has failed
		if err == nil || errors.Is(err, fs.ErrNotExist) {
			db, _, err = kv.Open(r.cfg.FS, r.cfg.path(snapshotFile))
		}
		return err
	})
	if err == nil {
		err = r.fill(ctx, db, in.messages[0].GetSnapshot().GetData(), chunks, maxDirty)
	}
	discard := func(db *kv.DB) {
		if db != nil {
			_ = db.Close()
		}
		_ = r.cfg.FS.Remove(r.cfg.path(snapshotFile))
	}
	stopped := r.submit(r.ctx, func() error {
		r.abortReceive = nil
		r.received = db
		defer func() { discard(r.received) }() // That is nil if the snapshot was installed.

		switch {
		case errors.Is(err, errTransfer):
			return nil
		case errors.Is(err, disk.ErrFull) && r.applied.Applied > 0:
			// The leader adds this node anew, which empties it.
			r.space.noRoom = true
			return nil
		case err != nil:
			return err
		}
		r.peer(in.messages[0].GetFrom(), in.From) // registers the sender, for the response
		_ = r.node.Step(in.messages[0])
		return r.advance()
	})
	if stopped != nil {
		discard(db)
	}
	return errors.Join(err, stopped)
}

// fill writes the chunks of a snapshot to an empty database, with a checkpoint every maxDirty bytes.
func (r *Replica) fill(ctx context.Context, db *kv.DB, meta []byte, chunks <-chan []byte, maxDirty int) error {
	machine := state.Machine{DB: db}
	for {
		select {
		case <-ctx.Done():
			return errTransfer
		case <-r.ctx.Done():
			return errTransfer
		case chunk, more := <-chunks:
			if !more {
				return r.detectStall(func() error { return db.Checkpoint(meta, 0) })
			}
			if machine.Restore(chunk) != nil {
				return errTransfer
			}
		}
		if _, size := db.Dirty(); size >= maxDirty {
			if err := r.detectStall(func() error { return db.Checkpoint(nil, 0) }); err != nil {
				return err
			}
		}
	}
}

// installSnapshot replaces the state by r.received, and empties the log. Renaming the file is the
// commit point; see contents.dropApplied.
func (r *Replica) installSnapshot(snapshot *raftpb.Snapshot, hard *raftpb.HardState) error {
	if r.checkpointDone != nil {
		if err := r.finishCheckpoint(<-r.checkpointDone); err != nil {
			return err
		}
	}
	// The term must be durable before state of that term. The commit index must not: it would cover
	// the entries that the snapshot replaces.
	r.hard = &raftpb.HardState{Term: hard.Term, Vote: hard.Vote, Commit: r.hard.Commit}
	if err := r.log.Append(logRecord(r.hard, nil)); err != nil {
		return err
	}

	// The replica has no state until the new one is in place.
	old := r.machine.DB
	db := r.received
	r.machine = state.Machine{}
	r.received = nil
	r.applied = checkpoint{}
	_ = old.Close()
	if err := db.Move(r.cfg.FS, r.cfg.path(snapshotFile), r.cfg.path(stateFile)); err != nil {
		return err
	}

	_ = json.Unmarshal(snapshot.GetData(), &r.applied) // ReceiveSnapshot has checked it.
	r.machine = state.Machine{DB: db, Counters: r.applied.Counters}
	r.saved = r.applied.Applied
	r.cfg.Clock.Observe(r.applied.Now, false)
	r.space.noRoom = false
	r.space.deleted = false
	finishAll(&r.calls.proposed, errInterrupted)
	if err := r.storage.ApplySnapshot(snapshot); err != nil {
		return err
	}
	r.recountEntries()
	r.recordVerification(time.Now(), kv.Damage{})
	r.cfg.Stats.SnapshotsReceived.Add(1)
	r.cfg.Log.Info().Uint64("index", r.saved).Int64("state_bytes", db.Size()).Msg("installed a snapshot of the store")
	return r.truncateLog()
}
