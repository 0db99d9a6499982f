package wal

import (
	"fmt"
	"hash/crc32"
	"runtime"
)

// batch is a set of records that are written and synced together. While it is Log.cur, goroutines
// hold Log.mu to add to it. Invariant: if any caller waits for a batch, exactly one goroutine owns
// it and calls commit for it.
type batch struct {
	buf     []byte // encoded records; their checksums do not cover salt and offset yet
	records int
	owned   bool
	rotate  bool          // begin a new segment after this batch
	last    bool          // the log is being closed
	before  chan struct{} // closed when the previous batch is done
	done    chan struct{} // closed when the fields below are final

	err       error  // of writing the records
	file      uint64 // the segment that holds the records
	base      int64  // offset of the first record
	rotateErr error  // of creating the new segment
	next      uint64 // number of the new segment
}

// tail is the segment being written.
type tail struct {
	h      *handle
	number uint64
	end    int64 // end of the last batch
	sum    checksummer
	marker []byte // reusable buffer for the sync marker
}

// nextBatchLocked creates the next batch. before is the done channel of the previous one.
func (l *Log) nextBatchLocked(before chan struct{}) *batch {
	b := &batch{buf: l.spare, before: before, done: make(chan struct{})}
	l.spare = nil
	return b
}

// joinLocked returns the current batch to a caller that will wait for it. If own is true, the
// caller must commit the batch.
func (l *Log) joinLocked() (b *batch, own bool) {
	b = l.cur
	own = !b.owned
	b.owned = true
	return b, own
}

// await returns when b is done. If own is true, the caller owns b and commits it.
func (l *Log) await(b *batch, own bool) {
	if own {
		l.commit(b)
		return
	}
	<-b.done
}

// add puts a record into the current batch, after waiting for any full one. at is its offset from
// the batch's base. waits means that the caller will await the batch; only then can own be true.
func (l *Log) add(kind uint8, data []byte, waits bool) (b *batch, at int64, own bool, err error) {
	switch {
	case kind == commitKind:
		return nil, 0, false, ErrKind
	case len(data) > l.cfg.MaxRecord:
		return nil, 0, false, fmt.Errorf("%w: %d bytes, at most %d", ErrTooLarge, len(data), l.cfg.MaxRecord)
	}
	sum := crc32.Checksum(data, castagnoli())
	for {
		l.mu.Lock()
		if err := l.writableLocked(); err != nil {
			l.mu.Unlock()
			return nil, 0, false, err
		}
		if len(l.cur.buf) < batchBytes {
			break
		}
		b, own := l.joinLocked()
		l.mu.Unlock()
		l.await(b, own)
	}
	defer l.mu.Unlock()
	b = l.cur
	if waits {
		b, own = l.joinLocked()
	}
	at = int64(len(b.buf))
	b.buf = appendRecord(b.buf, kind, data, sum)
	b.records++
	return b, at, own, nil
}

// commit waits for the previous batch, writes b and wakes its waiters. Only b's owner calls it.
func (l *Log) commit(b *batch) {
	<-b.before
	runtime.Gosched() // callers woken by the previous batch may have records for this one
	l.mu.Lock()
	l.cur = l.nextBatchLocked(b.done)
	err := l.broken
	l.mu.Unlock()
	if err == nil {
		err = l.write(b)
	}
	if err == nil && b.rotate {
		b.rotateErr = l.rotate()
		b.next = l.tail.number
	}
	l.finish(b, err)
	close(b.done)
}

// write writes and syncs a batch unless it is empty. It starts a new segment if the tail is full.
func (l *Log) write(b *batch) error {
	if l.cfg.ReadOnly || b.records == 0 {
		return nil
	}
	if l.tail.end >= l.cfg.SegmentBytes {
		if err := l.rotate(); err != nil {
			return err
		}
	}
	t := &l.tail
	b.file, b.base = t.number, t.end
	t.sum.seal(b.buf, t.h.salt, t.end)
	b.buf = t.sum.appendCommit(b.buf, uint64(t.end), t.h.salt, t.end+int64(len(b.buf)))
	if _, err := t.h.f.WriteAt(b.buf, t.end); err != nil {
		return err
	}
	if err := t.h.f.Sync(); err != nil {
		return err
	}
	t.end += int64(len(b.buf))
	l.files.resize(t.number, t.end)
	return nil
}

// finish records the outcome of a batch and recycles its buffer. err is the error of writing it.
func (l *Log) finish(b *batch, err error) {
	l.mu.Lock()
	cause := err
	if cause == nil {
		cause = b.rotateErr
	}
	if cause != nil && l.broken == nil {
		l.broken = fmt.Errorf("%w: %w", ErrBroken, cause)
	}
	if err != nil {
		b.err = l.broken
	}
	if b.rotateErr != nil {
		b.rotateErr = l.broken
	}
	if err == nil && b.records > 0 {
		l.stats.Commits++
		l.stats.Records += uint64(b.records)
		l.stats.Written += uint64(len(b.buf))
	}
	if l.tail.h != nil {
		l.stats.End = Position{l.tail.number, l.tail.end}
	}
	if cap(b.buf) <= 2*batchBytes {
		l.spare = b.buf[:0]
	}
	b.buf = nil
	idle := len(l.cur.buf) == 0
	broken := l.broken != nil
	l.mu.Unlock()
	if broken || l.cfg.ReadOnly || l.tail.end == headerSize {
		return
	}
	if b.last || idle && b.records > 0 {
		l.writeSyncMarker(b)
	}
}

// writeSyncMarker writes a sync marker after the last batch, so that corruption of that batch is
// not mistaken for a torn write. The next batch overwrites the marker. It is synced only on Close;
// losing it before that is harmless.
func (l *Log) writeSyncMarker(b *batch) {
	t := &l.tail
	t.marker = t.sum.appendCommit(t.marker[:0], uint64(t.end), t.h.salt, t.end)
	_, err := t.h.f.WriteAt(t.marker, t.end)
	if err == nil && b.last {
		err = t.h.f.Sync()
	}
	if err == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.broken = fmt.Errorf("%w: %w", ErrBroken, err)
	if b.last && b.err == nil {
		b.err = l.broken
	}
}

// rotate starts a new segment.
func (l *Log) rotate() error {
	h, err := l.create(l.tail.number+1, l.tail.end)
	if err != nil {
		return err
	}
	l.tail.h, l.tail.number, l.tail.end = h, l.tail.number+1, headerSize
	l.files.add(l.tail.number, h)
	return nil
}
