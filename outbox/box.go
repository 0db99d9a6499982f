package outbox

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/ratelog"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// Box is a directory of durable calls. It holds the calls that this process has accepted and still
// has to make, and those that it has executed for others. It implements rpc.Queue. Its methods are
// safe for concurrent use.
//
// A box has three parts. The sender makes the calls that were accepted here. The receiver executes
// the calls that arrive. The partition manager sees to it that the state of a partition is on the
// disk of its owner. Box itself opens, starts and closes them.
//
// Invariant: parts do not use Box. The receiver knows the partition manager, and the partition
// manager knows the sender.
type Box struct {
	*shared
	sender     *sender
	receiver   *receiver                        // nil if the box is open read-only
	partitions atomic.Pointer[partitionManager] // nil before Start and after Close

	starting sync.Mutex // held by Start, and by Close until Start can only fail
}

// shared is what the parts of a box have in common.
type shared struct {
	dir string
	cfg Config
	// repeats is for lines that come for each call, such as those of dead letters.
	repeats zerolog.Logger
	ctx     context.Context // ends when the box closes
	endCtx  context.CancelFunc
	tasks   sync.WaitGroup // the goroutines that Close waits for

	leaf   sync.Mutex // protects the fields below; whoever holds it takes no other lock
	random *rand.Rand
	counts Counts

	services services // with handlers that keep state here
}

func newShared(dir string, cfg Config) *shared {
	seed := cfg.RandSeed
	if seed == 0 {
		seed = uint64(time.Now().UnixNano()) ^ uint64(os.Getpid())<<32
	}
	s := &shared{dir: dir, cfg: cfg, repeats: ratelog.Limit(cfg.Logger, 20), random: rand.New(rand.NewPCG(seed, 0x6f7574626f78))}
	s.ctx, s.endCtx = context.WithCancel(context.Background())
	return s
}

func (s *shared) onAdd(ctx context.Context, call *rpc.DurableCall) {
	if s.cfg.OnAdd != nil {
		s.cfg.OnAdd(ctx, call)
	}
}

func (s *shared) count(add func(*Counts)) {
	s.leaf.Lock()
	add(&s.counts)
	s.leaf.Unlock()
}

func (s *shared) randomID() uint64 {
	s.leaf.Lock()
	defer s.leaf.Unlock()
	return s.random.Uint64()
}

// jitter returns a random part of d, between half of it and all of it.
func (s *shared) jitter(d time.Duration) time.Duration {
	s.leaf.Lock()
	defer s.leaf.Unlock()
	return d/2 + time.Duration(s.random.Int64N(int64(d/2)+1))
}

// The contents of a box's directory.
const (
	walDir       = "wal"
	stateFile    = "state.db"
	inflightFile = "inflight"
	ownFile      = "own"
)

// IsDir reports whether dir holds an outbox, that is, whether Open has created one there.
func IsDir(dir string) bool {
	info, err := os.Stat(filepath.Join(dir, walDir))
	return err == nil && info.IsDir()
}

// readAgain is how often a read-only Open retries when the log changes while it is being read.
const readAgain = 5

// Open opens the box in a directory, which it creates if necessary. It recovers the state from the
// newest checkpoint and the log after it. The directory is locked until Close. No call is made
// before Start.
func Open(dir string, cfg Config) (*Box, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	b := &Box{shared: newShared(dir, cfg)}
	b.sender, err = openSender(b.shared)
	for i := 0; i < readAgain && cfg.ReadOnly && errors.Is(err, fs.ErrNotExist); i++ { // its owner has just made a checkpoint
		b.sender, err = openSender(b.shared)
	}
	if err != nil {
		return nil, fmt.Errorf("outbox %s: %w", dir, err)
	}
	if cfg.ReadOnly {
		return b, nil
	}
	if b.receiver, err = openReceiver(b.shared, b.partitions.Load); err == nil {
		err = b.sender.openOwn()
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("outbox %s: %w", dir, err), b.closeFiles())
	}
	b.sender.logRecovery()
	b.tasks.Go(func() { b.receiver.follow(b.sender.add) })
	b.tasks.Go(b.tidy)
	return b, nil
}

// Start connects the box to a node. The box makes its calls through the node, and its handlers
// serve the partitions that the node owns. Call Start once, before the node starts.
func (b *Box) Start(n *node.Node) error {
	b.starting.Lock()
	defer b.starting.Unlock()
	switch {
	case b.sender.isClosed():
		return ErrClosed
	case b.cfg.ReadOnly:
		return fmt.Errorf("%w: ReadOnly", ErrConfig)
	case b.partitions.Load() != nil:
		return ErrStarted
	}
	m, err := newPartitionManager(b.shared, n, b.receiver.state, b.sender)
	if err != nil {
		return fmt.Errorf("outbox %s: %w", b.dir, err)
	}
	b.serve(n)
	b.sender.node = n
	b.partitions.Store(m)
	n.Internal().Metrics.Add((&lookout{box: b}).collect)
	m.start()
	return nil
}

// Close stops making calls and closes the files. Calls in flight may have been executed. They are
// made again when the box is opened, and their receivers recognize them. Further calls of Close do
// nothing.
func (b *Box) Close() error {
	b.starting.Lock()
	first := b.sender.stop()
	b.starting.Unlock()
	if !first {
		return nil
	}
	b.endCtx()
	b.tasks.Wait()
	b.partitions.Store(nil) // a closed box must not keep its node in memory
	b.sender.node = nil
	var err error
	if !b.cfg.ReadOnly { // a graceful end: a handler that still runs did not crash the process
		err = errors.Join(b.receiver.inflight.clear(), b.sender.own.clear())
	}
	return errors.Join(err, b.closeFiles())
}

func (b *Box) closeFiles() error {
	err := b.sender.closeFiles()
	if b.receiver != nil {
		err = errors.Join(err, b.receiver.closeFiles())
	}
	return err
}

const tidyEvery = time.Second

// tidy periodically drops expired results and records, and makes checkpoints.
func (b *Box) tidy() {
	t := time.NewTicker(tidyEvery)
	defer t.Stop()
	purged := time.Now()
	for {
		select {
		case <-t.C:
			b.sender.forgetFinished(time.Now())
			if time.Since(purged) > b.cfg.Retention/8 { // a purge reads all records
				b.receiver.purge()
				purged = time.Now()
			}
			if b.sender.checkpointDue() {
				if err := b.Checkpoint(); err != nil {
					b.cfg.Logger.Error().Err(err).Msg("no checkpoint could be made; the log stays")
				}
			}
		case <-b.ctx.Done():
			return
		}
	}
}

// Add implements rpc.Queue. It returns once the call is on disk. Concurrent callers share one
// fsync. If the record cannot be written, the call is not accepted, and the box accepts no further
// calls until it is opened again. Add checks ctx only before it writes.
func (b *Box) Add(ctx context.Context, call rpc.DurableCall) (string, error) {
	b.onAdd(ctx, &call)
	return b.sender.add(ctx, call)
}

// Await implements rpc.Queue. It waits for the end of a call, and returns its reply, or the reason
// why it is a dead letter. Results are kept for Config.Retention, and at most Config.MaxResults of
// them. If ctx ends first, the error says what holds the call up, and the call goes on.
func (b *Box) Await(ctx context.Context, id string) (rpc.DurableOutcome, error) {
	return b.sender.await(ctx, id)
}

// List returns the calls that want accepts, the oldest first and at most limit of them (0: all). If
// want is nil, it returns all calls.
func (b *Box) List(limit int, want func(CallInfo) bool) []CallInfo {
	return b.sender.list(limit, want)
}

// Show returns one call with its request and, if it was executed, its reply.
func (b *Box) Show(id string) (CallInfo, error) { return b.sender.show(id) }

// Retry makes a dead letter pending again, with the default expiry of a new call. It returns once
// that is on disk. An expired call may have been executed although no answer arrived. The receiver
// remembers that for Retention, and Retry refuses the call when that may be over. In that case,
// check with the application whether the call took effect, and enqueue it with another ID.
func (b *Box) Retry(id string) error { return b.sender.retry(context.Background(), id) }

// Drop deletes a dead letter. It returns once that is on disk.
func (b *Box) Drop(id string) error { return b.sender.drop(context.Background(), id) }

// Cancel ends a pending call. Once that is on disk, the call is a dead letter with the code
// Canceled, and the next call of its key is made. Cancel interrupts an attempt in flight and waits
// for its end within ctx. It cannot undo anything: CallInfo.MayHaveRun of the result reports
// whether an attempt may have executed the call. The receiver may still be executing an interrupted
// attempt for a moment, concurrently with the next call of the key.
//
// Errors:
//   - NotFound.
//   - FailedPrecondition for a call that has ended, including one that was executed in the
//     meantime.
//   - Errors of writing. The call stays pending.
//   - Errors of ctx. The call may still be cancelled afterwards.
func (b *Box) Cancel(ctx context.Context, id string) (CallInfo, error) {
	return b.sender.cancel(ctx, id)
}

// Checkpoint writes the current state of the box to disk, so that the log before it can be deleted.
// The box makes checkpoints by itself when enough was logged. Calls are accepted and made in the
// meantime.
func (b *Box) Checkpoint() error { return b.sender.checkpoint() }

// Recovery returns what Open found.
func (b *Box) Recovery() Recovery { return b.sender.found }

// Abandon declares that a node's box will not come back. Partitions that only it can hold are then
// claimed without it, and what only it knew is lost. Abandon stores this on the disk of this node
// alone, so call it on each node that remains.
func (b *Box) Abandon(ctx context.Context, name string) error {
	m := b.partitions.Load()
	if m == nil {
		return ErrNotStarted
	}
	return m.abandon(ctx, name)
}
