// Package replica runs one member of the built-in store's Raft group: it connects go.etcd.io/raft to
// the redo log, the state machine and the network.
//
// One goroutine runs Raft, writes the log, applies entries and answers reads. A stalled disk thus
// also stops the heartbeats, and the others elect a new leader. Checkpoints, snapshots and sending
// run on other goroutines. Any failure of the disk stops the replica; Open then recovers the
// durable state.
package replica

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/meshnode/meshnode/entity/internal/pace"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/redo"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/state"
	"github.com/meshnode/meshnode/internal/base/membudget"
	"github.com/meshnode/meshnode/internal/disk"
	"github.com/meshnode/meshnode/internal/observability/metrics"
)

// Config is the environment of a replica. All fields are required.
type Config struct {
	FS         disk.FS
	Dir        string // exists, and is locked
	Node       string
	Zone       string
	Network    Network
	Clock      *Clock
	Format     int  // the newest that the replica supports; see state.Format
	RealLimits bool // even on a simulated disk; see limitsFor
	// Replicas is the number of voters that must exist before the group accepts its first write.
	Replicas        int
	ElectionTimeout time.Duration // elections start after one to two times this
	ScrubInterval   time.Duration
	// Changed is called when the leader or the configuration in Status changes. It must not block.
	Changed func(*Status)
	Memory  *membudget.Account
	Stats   *Stats
	Log     zerolog.Logger
}

// Stats are the metrics of all replicas that have run in a directory.
type Stats struct {
	Syncs             metrics.Histogram
	Checkpoints       metrics.Histogram
	SnapshotsSent     metrics.Counter
	SnapshotsReceived metrics.Counter
	Elections         metrics.Counter // won
	ItemsRead         metrics.Counter
}

// The election timeout and the interval of heartbeats, in ticks of the Raft clock.
const (
	electionTicks  = 8
	heartbeatTicks = 2
)

// The capacities of the channels to the goroutine of Run.
const (
	maxQueuedPackets  = 1024
	maxQueuedRequests = 256
)

// Replica is one member of a Raft group. Its exported methods are safe for concurrent use.
//
// Invariant: storage holds all durable entries after index saved, and some before it. The state
// machine has applied all entries up to applied.Applied, and its file includes those up to saved. Only
// the goroutine of Run accesses the fields after status.
type Replica struct {
	cfg        *Config
	id         Identity
	ctx        context.Context // done when Run stops
	cancel     context.CancelFunc
	workers    sync.WaitGroup
	inbox      chan Packet
	requests   chan *call
	tasks      chan func() error // an error stops the replica
	reclaiming atomic.Bool       // the worker of maybeReclaim runs
	term       atomic.Uint64     // is raised before the replica acts in a term
	served     atomic.Uint64     // reads and writes
	status     atomic.Pointer[Status]

	node      *raft.RawNode
	storage   storage
	log       *redo.Log
	hard      *raftpb.HardState // the latest; its Commit is saved only with other changes
	machine   state.Machine
	applied   checkpoint // its Counters are stale; see checkpointMeta
	calls     calls
	peers     map[uint64]*peer
	deferred  []*raftpb.Message // appends that have arrived while the memtable was full
	space     space
	health    health
	digests   []digest // the latest
	memory    memoryUse
	limits    limits // they follow the space
	lastWrite int64  // the time of the last entry in the log at Open

	leaderContact time.Time          // when a leader's message last arrived
	leaderCtx     context.Context    // of outgoing snapshots; done when this replica stops leading
	cancelLeader  context.CancelFunc // cancels leaderCtx; nil unless this is the leader

	saved          uint64 // the applied index of the latest completed checkpoint
	lastCheckpoint time.Time
	checkpointDone chan checkpointResult // nil unless a checkpoint is running
	rotation       *rotation             // nil unless that checkpoint replaces the log
	abortReceive   context.CancelFunc    // aborts the snapshot that is being received; nil if there is none
	received       *kv.DB                // the snapshot that Raft is about to accept or ignore
}

// Run runs the replica until the context of Open is done, or until it fails. It closes the files.
func (r *Replica) Run() error {
	err := kv.Guard(r.loop)
	r.logPanic(err)
	r.cancel()
	r.workers.Wait()
	r.cfg.Memory.Release(r.memory.counted)
	r.abortRotation()
	r.calls.abort()
	_ = r.cfg.FS.Reserve(r.cfg.path(ballastFile), 0)
	_ = r.log.Close() // all acknowledged records are synced
	if r.machine.DB != nil {
		_ = r.machine.DB.Close()
	}
	return err
}

func (r *Replica) loop() (err error) {
	ticker := time.NewTicker(r.cfg.ElectionTimeout / electionTicks)
	defer ticker.Stop()
	if len(r.applied.Config.Members) == 1 {
		_ = r.node.Campaign() // a sole voter need not wait for the election timeout
	}
	for err == nil {
		if err := r.advance(); err != nil {
			return err
		}
		select {
		case <-r.ctx.Done():
			return nil
		case <-ticker.C:
			err = r.tick()
		case in := <-r.inbox:
			err = r.step(in)
		case c := <-r.requests:
			r.calls.queued = append(r.calls.queued, c)
		case task := <-r.tasks:
			err = task()
		case result := <-r.checkpointDone:
			err = r.finishCheckpoint(result)
		}
		// Drain the queues, so that their messages and calls share one sync.
		for n := len(r.inbox); n > 0 && err == nil; n-- {
			err = r.step(<-r.inbox)
		}
		for range len(r.requests) {
			r.calls.queued = append(r.calls.queued, <-r.requests)
		}
	}
	return err
}

func (r *Replica) tick() error {
	r.node.Tick()
	r.resetUnneeded()
	// Only an election makes Raft forget a silent leader, and a learner or a removed replica starts none.
	lead := r.node.BasicStatus().Lead
	follows := lead != raft.None && lead != r.id.ID
	if follows && time.Since(r.leaderContact) > 2*r.cfg.ElectionTimeout {
		_ = r.node.ForgetLeader()
	}
	r.calls.dropCanceled()
	r.countMemory()
	r.cfg.Stats.ItemsRead.Add(r.machine.DB.TakeItemsRead())
	if err := r.watchDisk(); err != nil {
		return err
	}
	r.publish()
	r.maybeScrub()
	r.maybeReclaim()
	return nil
}

// advance passes the queued calls to Raft, and handles each Ready until there is none.
func (r *Replica) advance() error {
	for {
		r.dispatch()
		if err := r.throttleCatchUp(); err != nil {
			return err
		}
		if err := r.maybeCompact(); err != nil {
			return err
		}
		r.maybeCheckpoint()
		r.stepDeferred()
		if !r.node.HasReady() {
			return nil
		}
		if err := r.handleReady(r.node.Ready()); err != nil {
			return err
		}
	}
}

func (r *Replica) handleReady(rd raft.Ready) error {
	oldConfigIndex := r.applied.Config.Index
	oldTerm := r.applied.Term
	if !raft.IsEmptyHardState(rd.HardState) {
		r.term.Store(rd.HardState.GetTerm())
	}
	if rd.SoftState != nil {
		r.setLeading(rd.RaftState == raft.StateLeader)
	}
	if !raft.IsEmptySnap(rd.Snapshot) {
		if err := r.installSnapshot(rd.Snapshot, rd.HardState); err != nil {
			return err
		}
	}
	if r.isLeading() && len(rd.CommittedEntries) > 0 {
		r.markUnneeded()
	}
	// The leader's sync overlaps those of its followers, because it counts its own copy only
	// afterwards (Raft thesis, section 10.2.1). Committed entries are durable on a majority already.
	r.send(r.withoutCommitNotices(&rd), beforeSync)
	for _, e := range rd.CommittedEntries {
		if err := r.boundMemtable(&rd); err != nil {
			return err
		}
		if err := r.apply(e); err != nil {
			return err
		}
	}
	r.answerReads(rd.ReadStates)
	if rd.HardState != nil {
		r.hard = rd.HardState
	}
	// A replica that forgot the commit of a configuration could wait for voters that were removed.
	configChanged := r.applied.Config.Index != oldConfigIndex
	if rd.MustSync || configChanged {
		if err := r.persist(rd.Entries); err != nil {
			return err
		}
	}
	r.send(rd.Messages, afterSync)
	r.node.Advance(rd)
	if rd.SoftState != nil || configChanged || r.applied.Term != oldTerm {
		r.cfg.Changed(r.publish())
	}
	return nil
}

// persist makes the hard state and the entries durable.
func (r *Replica) persist(entries []*raftpb.Entry) error {
	began := time.Now()
	record := logRecord(r.hard, entries)
	r.makeRoom(int64(len(record)))
	if err := r.log.Append(record); err != nil {
		return err
	}
	if r.rotation != nil {
		r.rotation.add(record)
	}
	r.cfg.Stats.Syncs.Observe(time.Since(began))
	r.memory.entries += sizeOfEntries(entries)
	return r.storage.Append(entries)
}

func (r *Replica) isLeading() bool { return r.cancelLeader != nil }

func (r *Replica) setLeading(leading bool) {
	switch {
	case leading && !r.isLeading():
		r.leaderCtx, r.cancelLeader = context.WithCancel(r.ctx)
		r.cfg.Stats.Elections.Add(1)
		r.cfg.Log.Info().Uint64("term", r.node.BasicStatus().GetTerm()).Msg("this node leads the store")
		for _, p := range r.peers {
			p.lastResponse = time.Now()
		}
	case !leading && r.isLeading():
		r.cancelLeader()
		r.cancelLeader = nil
		r.calls.upgrade = 0
		finishAll(&r.calls.reads, ErrNotLeader)
		r.cfg.Log.Info().Msg("this node no longer leads the store")
	}
}

// submit hands task to the goroutine of Run. It does not wait for the task to finish.
func (r *Replica) submit(ctx context.Context, task func() error) error {
	select {
	case r.tasks <- task:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-r.ctx.Done():
		return ErrNotLeader
	}
}

// awaitTask calls start on the goroutine of Run, and returns the result that it sends then or later.
func (r *Replica) awaitTask(ctx context.Context, start func(done chan<- error)) error {
	done := make(chan error, 1)
	err := r.submit(ctx, func() error {
		start(done)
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
	case <-r.ctx.Done():
		return errInterrupted
	}
}

// Yielding returns the function with which a long job sleeps between its steps, while the replica has requests.
func (r *Replica) Yielding() (cooldown func()) {
	pacer := pace.New(0)
	served := r.served.Load()
	return func() {
		before := served
		served = r.served.Load()
		pacer.Cooldown(r.ctx, 0, served != before)
	}
}
