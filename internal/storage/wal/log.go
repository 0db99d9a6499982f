package wal

import (
	"cmp"
	"io"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/storage/disk"
)

// Defaults and limits of Config.
const (
	DefaultSegmentBytes = 64 << 20
	DefaultMaxRecord    = 16 << 20
	DefaultLazyDelay    = 50 * time.Millisecond
	LargestRecord       = 1 << 30
)

// batchBytes is the size at which a batch is full. Further callers wait for the next batch.
const batchBytes = 4 << 20

// Config configures a log. Only Dir is required.
type Config struct {
	FS           disk.FS       // nil: disk.System()
	Dir          string        // created if it does not exist
	SegmentBytes int64         // a segment of this size gets no further batch; 0: DefaultSegmentBytes
	MaxRecord    int           // limit for the data of an appended record, up to LargestRecord; 0: DefaultMaxRecord
	LazyDelay    time.Duration // see Log.Lazy; 0: DefaultLazyDelay
	ReadOnly     bool          // take no lock, change nothing, and refuse to append
}

func (c Config) withDefaults() Config {
	if c.FS == nil {
		c.FS = disk.System()
	}
	if c.SegmentBytes <= 0 {
		c.SegmentBytes = DefaultSegmentBytes
	}
	if c.MaxRecord <= 0 {
		c.MaxRecord = DefaultMaxRecord
	}
	c.MaxRecord = min(c.MaxRecord, LargestRecord)
	if c.LazyDelay <= 0 {
		c.LazyDelay = DefaultLazyDelay
	}
	return c
}

// Log is a write-ahead log that accepts records. Create it with Open. Its methods are safe for
// concurrent use.
//
// Invariant: at most one goroutine writes, namely the owner of the oldest unfinished batch. It
// passes that right on by closing the batch's done channel.
type Log struct {
	cfg   Config
	id    uint64
	files files
	lock  io.Closer
	tail  tail // only for the goroutine that writes

	quit    chan struct{} // closed to stop flusher
	flushed chan struct{} // closed when flusher has exited
	lazy    chan struct{} // holds a value while lazy records wait

	mu            sync.Mutex
	cur           *batch // the batch that takes records
	spare         []byte // a buffer for the next batch
	broken        error
	closed        bool
	checkpointing bool
	checkpoint    uint64 // the newest complete checkpoint, 0 if there is none
	stats         Stats
}

// Stats counts since the log was opened. Segments, Bytes and Checkpoint describe the current state.
type Stats struct {
	Records    uint64   // committed
	Commits    uint64   // batches of records, with one sync each
	Written    uint64   // bytes in these batches
	Segments   int      // number of kept segments
	Bytes      int64    // total size of all kept files
	Checkpoint uint64   // the newest checkpoint, 0 if there is none
	End        Position // where the next record may go
}

// Append writes a record and returns its position once it is on the disk. Concurrent calls share
// one write and one sync. kind must be from 1 to 255. data may have up to Config.MaxRecord bytes,
// and Append does not keep it.
//
// After ErrBroken it is unknown whether the record is on the disk. After other errors it is not.
// There is no context, because a sync cannot be cancelled.
func (l *Log) Append(kind uint8, data []byte) (Position, error) {
	b, at, own, err := l.add(kind, data, true)
	if err != nil {
		return Position{}, err
	}
	l.await(b, own)
	if b.err != nil {
		return Position{}, b.err
	}
	return Position{b.file, b.base + at}, nil
}

// Lazy adds a record to the next batch and blocks only if that batch is full. A commit of the
// record is started within Config.LazyDelay; it is lost if the process dies before that completes.
// Lazy and other records keep their common order. See Append for kind, data and errors. A write
// that fails later is reported to subsequent calls.
func (l *Log) Lazy(kind uint8, data []byte) error {
	_, _, _, err := l.add(kind, data, false)
	if err != nil {
		return err
	}
	select {
	case l.lazy <- struct{}{}:
	default:
	}
	return nil
}

// Flush returns once all records passed to Lazy before are on the disk.
func (l *Log) Flush() error {
	l.mu.Lock()
	if err := l.writableLocked(); err != nil {
		l.mu.Unlock()
		return err
	}
	b, own := l.joinLocked()
	l.mu.Unlock()
	l.await(b, own)
	return b.err
}

// Close commits the remaining lazy records and unlocks the directory. A Checkpoint in progress
// should be finished first. Further calls do nothing.
func (l *Log) Close() error {
	l.mu.Lock()
	if l.closed {
		l.mu.Unlock()
		return nil
	}
	l.closed = true
	b, own := l.joinLocked()
	b.last = true
	l.mu.Unlock()
	close(l.quit)
	<-l.flushed
	l.await(b, own)
	err := cmp.Or(b.err, l.files.dropAll())
	if l.lock != nil {
		err = cmp.Or(err, l.lock.Close())
	}
	return err
}

// Err returns nil while the log accepts records, and otherwise the reason why it does not.
func (l *Log) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.writableLocked()
}

// Stats returns the log's statistics.
func (l *Log) Stats() Stats {
	segments, bytes := l.files.totals()
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.stats
	s.Segments, s.Bytes, s.Checkpoint = segments, bytes, l.checkpoint
	return s
}

// writableLocked returns nil if the log accepts records, and otherwise the reason.
func (l *Log) writableLocked() error {
	switch {
	case l.closed:
		return ErrClosed
	case l.cfg.ReadOnly:
		return ErrReadOnly
	}
	return l.broken
}

// flusher commits lazy records that no caller waits for.
func (l *Log) flusher() {
	defer close(l.flushed)
	for {
		select {
		case <-l.quit:
			return
		case <-l.lazy:
		}
		select {
		case <-l.quit:
			return
		case <-time.After(l.cfg.LazyDelay):
		}
		l.mu.Lock()
		b := l.cur
		own := len(b.buf) > 0 && !b.owned
		b.owned = b.owned || own
		l.mu.Unlock()
		if own {
			l.commit(b)
		}
	}
}
