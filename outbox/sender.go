package outbox

import (
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/storage/statestore"
	"github.com/meshnode/meshnode/internal/storage/wal"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// sender accepts durable calls and makes them.
//
// Invariant: a call is in the log before add returns. index has each call that is pending, dead, or
// done and retained.
type sender struct {
	*shared
	found Recovery
	log   *wal.Log
	own   *inflight  // the calls for which this process is running code of the application; nil if read-only
	node  *node.Node // set by Box.Start before calls are made

	mu       sync.Mutex
	box      uint64 // the box's number; its call IDs start with it
	next     uint64 // seq of the next call
	index    map[string]*entry
	schedule schedule
	finished []*entry           // done calls, the oldest first
	losses   map[uint64]*losses // by seq, of pending calls that processes may have crashed with
	plain    map[string]bool    // methods already reported as having a plain handler
	logged   int64              // bytes of calls logged since the latest checkpoint
	broken   error              // why the log cannot be written
	closed   bool

	checkpoints sync.Mutex // held while a checkpoint is made
	// writes is locked for reading from the append of a call, or of its end, until index reflects
	// it. checkpoint locks it for writing before it begins, and so waits for those.
	writes sync.RWMutex
}

// Recovery describes what Open found.
type Recovery struct {
	Checkpoint uint64        // the checkpoint that was read; 0: none
	Made       time.Time     // when the checkpoint was begun
	Restored   int           // records in the checkpoint
	Fallback   bool          // a newer checkpoint is damaged, so an older one was read, or none
	Damage     error         // of the newest damaged checkpoint; nil: none is damaged
	From, End  string        // the positions in the log where the recovery began and ended
	Records    int           // records that were read from the log after the checkpoint
	Bytes      int64         // bytes that were read
	Cut        int64         // bytes of a torn end that were cut off, or would be without Config.ReadOnly
	Took       time.Duration // of the whole recovery

	Pending int       // calls still to be made
	Dead    int       // dead letters
	Done    int       // retained results
	Oldest  time.Time // when the first pending call was enqueued that was due; zero: there is none
}

// openSender opens the log and returns the sender in its recovered state.
func openSender(b *shared) (*sender, error) {
	s := &sender{shared: b, index: map[string]*entry{}, losses: map[uint64]*losses{}, plain: map[string]bool{}}
	s.schedule = schedule{queues: map[string]*keyQueue{}, workers: map[*worker]bool{}, later: later{waits: map[*entry]*keyQueue{}}}
	r := newReplay(s, time.Now())
	log, found, err := wal.Open(wal.Config{FS: s.cfg.fs, Dir: filepath.Join(s.dir, walDir), ReadOnly: s.cfg.ReadOnly}, r.record)
	if err != nil {
		return nil, err
	}
	s.log = log
	if err := s.recovered(r, found); err != nil {
		return nil, errors.Join(err, log.Close())
	}
	return s, nil
}

// recovered copies the result of the replay into the sender. It gives a new box its number.
func (s *sender) recovered(r *replay, found *wal.Recovery) error {
	s.found = Recovery{
		Checkpoint: found.Checkpoint, Made: found.Made, Restored: found.Restored, Fallback: found.Fallback, Damage: found.Damage,
		From: fmt.Sprint(found.From), End: fmt.Sprint(found.End), Records: found.Records, Bytes: found.Bytes, Cut: found.Cut, Took: found.Took,
	}
	s.next, s.box = r.next, r.box
	if s.box == 0 && !s.cfg.ReadOnly {
		s.box = s.randomID() | 1
		rec := boxRecord{box: s.box, next: s.next}
		if _, err := s.log.Append(kindBox, rec.append(nil)); err != nil {
			return err
		}
	}
	r.finish()
	s.logged = found.Bytes
	return nil
}

func (s *sender) logRecovery() {
	f := &s.found
	e := s.cfg.Logger.Info().Str("dir", s.dir).Int("pending", f.Pending).Int("dead", f.Dead).Int("records", f.Records).
		Int64("log_bytes", f.Bytes).Str("from", f.From).Str("to", f.End).Int64("took_ms", f.Took.Milliseconds())
	if f.Cut > 0 {
		e = e.Int64("cut_bytes", f.Cut)
	}
	if f.Fallback {
		e = e.Bool("fallback", true)
	}
	if !f.Oldest.IsZero() {
		e = e.Time("oldest", f.Oldest)
	}
	e.Msg("recovered durable calls")
}

// openOwn opens the file of the calls for which this process is running code. It counts a crash for
// each call that is in the file since the previous process died.
func (s *sender) openOwn() error {
	var calls []statestore.Call
	var err error
	if s.own, calls, err = openInflight(filepath.Join(s.dir, ownFile), s.cfg.Logger); err != nil || len(calls) == 0 {
		return err
	}
	if err := s.countOwnCrashes(calls); err != nil {
		return err
	}
	return s.own.clear()
}

// stop makes the sender begin no more calls, and wakes everybody who waits for one. It reports
// whether this is the first time.
func (s *sender) stop() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return false
	}
	s.closed = true
	s.schedule.running = false
	if s.schedule.alarm != nil {
		s.schedule.alarm.Stop()
	}
	for _, e := range s.index {
		e.wakeLocked()
	}
	return true
}

func (s *sender) isClosed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.closed
}

func (s *sender) closeFiles() error {
	err := s.log.Close()
	if s.own != nil {
		err = errors.Join(err, s.own.close())
	}
	return err
}

// failLocked records that the log can no longer be written.
func (s *sender) failLocked(err error) {
	if s.broken == nil {
		s.broken = err
		s.cfg.Logger.Error().Err(err).Msg("the write-ahead log cannot be written: no durable calls are taken until the box is opened again")
	}
}

// writableLocked returns why nothing can be written to the log, or nil.
func (s *sender) writableLocked() error {
	switch {
	case s.closed:
		return rpc.Errorf(rpc.Unavailable, "%v", ErrClosed)
	case s.cfg.ReadOnly:
		return rpc.Errorf(rpc.FailedPrecondition, "the box is open to be read only")
	case s.broken != nil:
		return writeError(s.broken)
	}
	return nil
}
