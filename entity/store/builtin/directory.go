package builtin

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"io"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/entity/store/builtin/internal/replica"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/state"
	"github.com/meshnode/meshnode/internal/base/backoff"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/disk"
)

// condition is the state of a node's directory. It is "" for a node without one.
type condition string

// The conditions. In the last three, the files stay untouched until a leader with a quorum has added
// the node as a new learner.
const (
	opening    condition = "opening"
	empty      condition = "empty"
	running    condition = "running"
	failing    condition = "failing"   // the disk has returned an error, or there is a bug; the replica is opened again later
	outdated   condition = "outdated"  // the replica needs a newer version of meshnode
	salvaging  condition = "salvaging" // an operator has stopped the replica, until the node restarts
	damaged    condition = "damaged"
	copied     condition = "copied"
	superseded condition = "superseded" // by a forced recovery
)

// Backoff after a disk failure.
const (
	minRetry = time.Second
	maxRetry = 30 * time.Second
	// failureWindow is how long a failure keeps a node from becoming a learner. A replica that runs
	// for longer resets the backoff.
	failureWindow = time.Minute
)

// directory runs the replica in a node's directory, and replaces it on request.
//
// Invariant: only supervise touches the files. replica is set exactly while the condition is running.
// A replica id is used at most once: each join and each restart sets next to a new random id.
type directory struct {
	cfg      *replica.Config
	lock     io.Closer
	salvaged atomic.Pointer[replica.Remains] // see remains

	mu            sync.Mutex
	condition     condition
	problem       error
	replica       *replica.Replica
	stopped       *replica.Status    // status of a replica that failed to open, if a forced recovery could use it
	next          uint64             // the id that this node proposes for its next replica
	joining       uint64             // the learner's id, if the latest replacement was a join
	conflictEpoch uint64             // the epoch of the recovery that the replica conflicts with, or 0
	initializing  bool               // Init is checking that no store exists
	failed        time.Time          // when the disk last failed
	released      time.Time          // when release was last called for the present files
	pending       func() error       // changes the files before they are opened again
	interrupt     context.CancelFunc // stops the replica, or the wait before supervise opens it again
}

func newID() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return 1 + binary.LittleEndian.Uint64(b[:])>>1
}

// openDirectory locks the directory, and returns the group of its replica, which may be zero. The
// caller must call supervise.
func openDirectory(cfg *replica.Config) (*directory, replica.Group, error) {
	if err := cfg.FS.MkdirAll(cfg.Dir); err != nil {
		return nil, replica.Group{}, err
	}
	if err := cfg.FS.SyncDir(filepath.Dir(cfg.Dir)); err != nil {
		return nil, replica.Group{}, err
	}
	lock, err := cfg.FS.Lock(filepath.Join(cfg.Dir, "LOCK"))
	if err != nil {
		return nil, replica.Group{}, err
	}
	group, err := replica.Peek(cfg)
	if err != nil {
		return nil, group, errors.Join(err, lock.Close())
	}
	return &directory{cfg: cfg, lock: lock, condition: opening, next: newID(), interrupt: func() {}}, group, nil
}

// supervise runs replicas until ctx is done, and then unlocks the directory. It calls fail if they need a newer release.
func (d *directory) supervise(ctx context.Context, fail func(error)) {
	defer d.lock.Close()
	defer func() {
		if remains := d.salvaged.Load(); remains != nil {
			_ = remains.Close() // only read
		}
	}()
	for retry := minRetry; ctx.Err() == nil; {
		attempt, interrupt := context.WithCancel(ctx)
		d.mu.Lock()
		prepare := d.pending
		d.pending = nil
		d.interrupt = interrupt
		d.mu.Unlock()
		began := time.Now()
		status, err := d.run(attempt, prepare)
		if errors.Is(err, state.ErrUnreadable) {
			fail(err)
		}
		if time.Since(began) > failureWindow {
			retry = minRetry
		}
		if d.recordExit(status, err) == failing {
			pause.Sleep(attempt, retry)
			retry = backoff.Next(retry, minRetry, maxRetry)
		} else {
			<-attempt.Done()
		}
		interrupt()
	}
}

// run runs the replica until ctx is done or it fails. status is set if the replica fails to open, but
// a forced recovery could use its files.
func (d *directory) run(ctx context.Context, prepare func() error) (status *replica.Status, err error) {
	if prepare != nil {
		if err := prepare(); err != nil {
			return nil, err
		}
	}
	r, status, err := replica.Open(ctx, d.cfg)
	if status != nil {
		d.cfg.Changed(status)
	}
	if err != nil {
		return status, err
	}
	d.mu.Lock()
	if d.pending == nil { // otherwise ctx is canceled, and Run only closes the files
		d.condition = running
		d.problem = nil
		d.replica = r
		d.stopped = nil
	}
	d.mu.Unlock()
	return nil, r.Run()
}

// recordExit records why the replica does not run, and returns the new condition.
func (d *directory) recordExit(status *replica.Status, err error) condition {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.pending != nil {
		return opening
	}
	d.replica = nil
	d.stopped = status
	d.problem = err
	switch log := d.cfg.Log; {
	case err == nil: // the store is closed
		d.condition = opening
	case errors.Is(err, errSalvaging):
		d.condition = salvaging
		log.Warn().Msg("stopped the store's replica for a salvage")
	case errors.Is(err, replica.ErrEmpty):
		d.condition = empty
		d.problem = nil
	case errors.Is(err, replica.ErrSuperseded):
		d.condition = superseded
		log.Warn().Msg("stopped the store's replica, because the store was recovered by force from another copy")
	case errors.Is(err, state.ErrUnreadable):
		d.condition = outdated
		d.stopped = nil
		log.Error().Err(err).Msg("stopped the store's replica, which needs a newer version")
	case errors.Is(err, replica.ErrCopied):
		d.condition = copied
		log.Warn().Err(err).Msg("the store's directory is a copy and does not vote; the leader can rebuild it")
	case errors.Is(err, disk.ErrCorrupt):
		d.condition = damaged
		log.Error().Err(err).Msg("the store's directory is damaged and does not vote; the leader can rebuild it")
	default:
		d.condition = failing
		d.failed = time.Now()
		log.Error().Err(err).Msg("the store's replica has failed; it will be opened again")
	}
	return d.condition
}

// replaceLocked stops the replica. supervise then calls prepare, and opens the directory again.
func (d *directory) replaceLocked(prepare func() error) {
	d.condition = opening
	d.problem = nil
	d.replica = nil
	d.stopped = nil
	d.pending = prepare
	d.joining = 0
	d.released = time.Time{}
	d.conflictEpoch = 0
	d.interrupt()
}

// current returns the running replica, or nil. d may be nil.
func (d *directory) current() *replica.Replica {
	if d == nil {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.replica
}

func (d *directory) statusLocked() *replica.Status {
	if d.replica != nil {
		return d.replica.Status()
	}
	return d.stopped
}

func (d *directory) canJoinLocked() bool {
	isBusy := slices.Contains([]condition{opening, failing, outdated, salvaging}, d.condition)
	return !isBusy && d.conflictEpoch == 0 && !d.initializing && time.Since(d.failed) > failureWindow
}

// describe sets the fields of r that concern the directory.
func (d *directory) describe(r *report) {
	d.mu.Lock()
	defer d.mu.Unlock()
	r.Condition = d.condition
	r.Bootstrapping = d.initializing
	r.Conflicts = d.conflictEpoch != 0
	r.Status = d.statusLocked()
	r.Released = time.Since(d.released) < releaseFor
	if d.condition == opening {
		r.Joining = d.joining
	}
	if d.problem != nil {
		r.Problem = d.problem.Error()
		r.Full = errors.Is(d.problem, disk.ErrFull)
	}
	if d.replica != nil && d.replica.IsStalled() {
		r.Condition, r.Problem, r.Status = failing, "its disk does not respond", nil // the status is stale
	} else if d.canJoinLocked() {
		r.Next = d.next
	}
}

// release offers the directory for a rebuild, if it can join with the id next.
func (d *directory) release(next uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if next != d.next || !d.canJoinLocked() {
		return false
	}
	d.released = time.Now()
	return true
}

// join makes the directory a new learner, if id is the one that it has proposed. A packet for that
// id proves that a quorum has committed a configuration that needs nothing in this directory.
func (d *directory) join(id replica.Identity) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if id.ID != d.next || !d.canJoinLocked() {
		return
	}
	d.cfg.Log.Info().Str("was", string(d.condition)).Msg("joining the store as a learner")
	d.next = newID()
	d.replaceLocked(func() error { return replica.Join(d.cfg, id) })
	d.joining = id.ID
}

// supersede retires a replica of an earlier epoch than the group's. The recovery has assumed that its voters
// were lost. If they have a leader, or have written since, that is a split brain: the replica conflicts
// with the recovery instead, until an operator has decided. d may be nil.
func (d *directory) supersede(group replica.Group, decided bool) {
	if d == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	s := d.statusLocked()
	if s == nil || s.Store != group.Store || s.Epoch >= group.Epoch {
		return
	}
	// Voters that have just booted together have a leader too, but serve nobody until their clock is exact.
	_, clockExact := d.cfg.Clock.Now()
	serving := s.Leader != 0 && s.Writable && clockExact
	wroteSince := uint64(s.LastWrite) > group.Epoch // an epoch is the store time of its recovery
	switch {
	case decided || d.conflictEpoch != group.Epoch && !serving && !wroteSince:
		d.replaceLocked(func() error { return replica.Retire(d.cfg, group) })
	case d.conflictEpoch != group.Epoch:
		d.conflictEpoch = group.Epoch
		d.cfg.Log.Error().Msg("the store was recovered by force although this copy's voters were running; both histories reject all requests")
	}
}

// conflicts reports whether the replica conflicts with a recovery. d may be nil.
func (d *directory) conflicts() bool {
	if d == nil {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.conflictEpoch != 0
}

// setInitializing sets the flag that excludes a concurrent Init, and reports whether it changed.
func (d *directory) setInitializing(initializing bool) (changed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	changed = d.initializing != initializing
	d.initializing = initializing
	return changed
}

// bootstrap makes the directory the only voter of a new group. It must hold the replica with the id
// source, or be empty if source is 0. bootstrap returns when the replica runs or has failed.
func (d *directory) bootstrap(ctx context.Context, group replica.Group, source uint64, first ...state.Request) error {
	d.mu.Lock()
	status := d.statusLocked()
	if source == 0 && d.condition != empty || source != 0 && (status == nil || status.ID != source) {
		d.mu.Unlock()
		return errors.New("the directory has changed meanwhile; try again")
	}
	d.replaceLocked(func() error { return replica.Bootstrap(d.cfg, replica.Identity{Group: group, ID: newID()}, first...) })
	d.mu.Unlock()
	return d.awaitOpen(ctx)
}

// awaitOpen returns why the replica does not run, once that is known.
func (d *directory) awaitOpen(ctx context.Context) error {
	for pause.Sleep(ctx, 5*time.Millisecond) {
		d.mu.Lock()
		current := d.condition
		problem := d.problem
		d.mu.Unlock()
		if current != opening {
			return problem
		}
	}
	return ctx.Err()
}
