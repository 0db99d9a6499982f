package replica

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/rs/zerolog"
	"go.etcd.io/raft/v3"

	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/state"
)

// Open recovers the replica in a directory. The caller must then call Run. After an error, status
// describes the data that a forced recovery could use, and is nil if there is none.
func Open(ctx context.Context, cfg *Config) (r *Replica, status *Status, err error) {
	began := time.Now()
	for _, name := range []string{snapshotFile, compactFile, nextLogFile, SalvageFile} { // they exist only after an interruption
		_ = cfg.FS.Remove(cfg.path(name))
	}
	_ = cfg.FS.Reserve(cfg.path(ballastFile), 0) // the disk may be full
	if cfg.FS.Exists(cfg.path(retiredFile)) {
		return nil, nil, ErrSuperseded
	}
	c, err := load(cfg)
	if c == nil {
		return nil, nil, err
	}
	status = c.status()
	if err == nil {
		err = kv.Guard(func() (err error) {
			r, err = start(cfg, c)
			return err
		})
	}
	if err != nil {
		_ = c.db.Close()
		return nil, status, err
	}
	r.ctx, r.cancel = context.WithCancel(ctx)
	r.lastWrite = status.LastWrite
	r.measureSpace()
	r.Avoid(nil)
	r.recordVerification(began, c.db.Damage())
	cfg.Log.Info().
		Str("replica", fmt.Sprintf("%016x", r.id.ID)).
		Uint64("recovery_point", r.saved).
		Int("entries_to_replay", len(c.entries)).
		Int("torn_bytes", c.torn).
		Int64("state_bytes", c.db.Size()).
		Dur("took_ms", time.Since(began)).
		Msg("opened the store's replica")
	return r, r.publish(), nil
}

func start(cfg *Config, c *contents) (r *Replica, err error) {
	if c.head.Bootstrapping {
		err = c.finishBootstrap(cfg)
	} else if c.applied.Applied > 0 { // after a failed sync, the state may be only in the page cache
		err = c.db.Checkpoint(mustMarshal(c.applied), c.applied.Now)
	}
	if err != nil {
		return nil, err
	}

	r = &Replica{
		cfg:            cfg,
		id:             c.head.Identity,
		inbox:          make(chan Packet, maxQueuedPackets),
		requests:       make(chan *call, maxQueuedRequests),
		tasks:          make(chan func() error),
		hard:           c.hard,
		machine:        state.Machine{DB: c.db, Counters: c.applied.Counters},
		applied:        c.applied,
		peers:          make(map[uint64]*peer),
		limits:         limitsFor(cfg),
		saved:          c.applied.Applied,
		lastCheckpoint: time.Now(),
	}
	r.term.Store(c.hard.GetTerm())
	r.applied.Store = r.id.Store
	cfg.Clock.Observe(c.applied.Now, false)

	r.storage = storage{MemoryStorage: raft.NewMemoryStorage(), replica: r}
	err = errors.Join(
		r.storage.ApplySnapshot(r.snapshotMetadata()),
		r.storage.SetHardState(c.hard),
		r.storage.Append(c.entries),
	)
	if err != nil {
		return nil, err
	}
	r.recountEntries()
	r.node, err = raft.NewRawNode(r.raftConfig())
	if err != nil {
		return nil, err
	}
	c.head.Format = c.applied.Format
	r.log, err = createLog(cfg, c.head, c.hard, c.entries)
	return r, err
}

func (r *Replica) raftConfig() *raft.Config {
	return &raft.Config{
		ID:                        r.id.ID,
		Storage:                   r.storage,
		Applied:                   r.saved,
		ElectionTick:              electionTicks,
		HeartbeatTick:             heartbeatTicks,
		PreVote:                   true,
		CheckQuorum:               true,
		DisableProposalForwarding: true,
		StepDownOnRemoval:         true,
		MaxSizePerMsg:             1 << 20,
		MaxCommittedSizePerReady:  1 << 20,
		MaxUncommittedEntriesSize: r.limits.uncommitted,
		MaxInflightMsgs:           256,
		MaxInflightBytes:          r.limits.inFlight,
		Logger:                    &raft.DefaultLogger{Logger: log.New(debugWriter{r.cfg.Log}, "", 0)},
	}
}

// debugWriter passes the Raft library's log on at debug level.
type debugWriter struct{ log zerolog.Logger }

func (w debugWriter) Write(line []byte) (int, error) {
	w.log.Debug().Bytes("text", line[:len(line)-1]).Msg("raft event")
	return len(line), nil
}
