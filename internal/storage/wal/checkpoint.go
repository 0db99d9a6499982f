package wal

import (
	"cmp"
	"os"
	"path/filepath"
	"time"

	"github.com/meshnode/meshnode/internal/storage/disk"
)

// checkpointBuffer is how much of a checkpoint is written at once, in bytes.
const checkpointBuffer = 256 << 10

// Checkpoint is a checkpoint being written. Use it from one goroutine, and finish it with Commit or
// Abort. Its errors do not harm the log.
type Checkpoint struct {
	log      *Log
	file     uint64 // as in Position
	f        disk.File
	name     string
	salt     uint64
	sum      checksummer
	buf      []byte
	at       int64 // offset of buf in the file
	count    uint64
	err      error
	finished bool
	previous uint64 // the previous checkpoint, set by Commit
}

// Begin starts a checkpoint. The records added to it replace all records so far, and replay then
// begins with those appended from now on. Begin returns once everything that was passed to Append
// or Lazy before is on the disk.
//
// Whether a record comes before or after Begin depends on the time of its Append or Lazy. The
// checkpoint must contain the effects of all records before Begin. See the package comment.
func (l *Log) Begin() (*Checkpoint, error) {
	l.mu.Lock()
	if err := l.writableLocked(); err != nil {
		l.mu.Unlock()
		return nil, err
	}
	if l.checkpointing {
		l.mu.Unlock()
		return nil, ErrCheckpointing
	}
	l.checkpointing = true
	b, own := l.joinLocked()
	b.rotate = true
	l.mu.Unlock()
	l.await(b, own)
	err := cmp.Or(b.err, b.rotateErr)
	var c *Checkpoint
	if err == nil {
		c, err = l.newCheckpoint(b.next)
	}
	if err != nil {
		l.mu.Lock()
		l.checkpointing = false
		l.mu.Unlock()
		return nil, err
	}
	return c, nil
}

func (l *Log) newCheckpoint(number uint64) (*Checkpoint, error) {
	file := number | checkpointBit
	c := &Checkpoint{log: l, file: file, name: pathOf(l.cfg.Dir, file), salt: random(), sum: newChecksummer()}
	f, err := l.cfg.FS.Open(c.name+tmpSuffix, os.O_RDWR|os.O_CREATE)
	if err != nil {
		return nil, err
	}
	if err := f.Truncate(0); err != nil {
		_ = f.Close()
		return nil, err
	}
	c.f = f
	h := header{magic: checkpointMagic, log: l.id, number: number, salt: c.salt, extra: time.Now().UnixMilli()}
	c.buf = append(make([]byte, 0, checkpointBuffer), h.encode()...)
	return c, nil
}

// Add writes a record and returns its position, which is valid after Commit. See Log.Append for
// kind and data. A write error also fails Commit; ErrKind and ErrTooLarge only reject this record.
func (c *Checkpoint) Add(kind uint8, data []byte) (Position, error) {
	switch {
	case c.err != nil:
		return Position{}, c.err
	case c.finished:
		return Position{}, ErrClosed
	case kind == commitKind:
		return Position{}, ErrKind
	case len(data) > LargestRecord:
		return Position{}, ErrTooLarge
	}
	if len(c.buf) > 0 && len(c.buf)+overhead+len(data) > checkpointBuffer {
		if c.flush(); c.err != nil {
			return Position{}, c.err
		}
	}
	begin := len(c.buf)
	p := Position{c.file, c.at + int64(begin)}
	c.buf = appendRecord(c.buf, kind, data, c.sum.data(data))
	c.sum.seal(c.buf[begin:], c.salt, p.offset)
	c.count++
	return p, nil
}

func (c *Checkpoint) flush() {
	if c.err == nil {
		_, c.err = c.f.WriteAt(c.buf, c.at)
		c.at += int64(len(c.buf))
		c.buf = c.buf[:0]
	}
}

// Commit writes the checkpoint to the disk under its final name. From then on Open begins with it.
// Call Release afterwards. After an error a complete checkpoint may exist or not. The log and its
// records are unharmed.
func (c *Checkpoint) Commit() error {
	if c.finished {
		return ErrClosed
	}
	if c.err == nil {
		c.buf = c.sum.appendCommit(c.buf, c.count, c.salt, c.at+int64(len(c.buf)))
		c.flush()
	}
	if c.err == nil {
		c.err = c.f.Sync()
	}
	if c.err != nil {
		return c.abort()
	}
	c.finish()
	if c.err = c.f.Close(); c.err == nil {
		c.err = c.publish()
	}
	return c.err
}

// publish renames the finished file and registers it with the log.
func (c *Checkpoint) publish() error {
	l := c.log
	if err := l.cfg.FS.Rename(c.name+tmpSuffix, c.name); err != nil {
		return err
	}
	if err := l.cfg.FS.SyncDir(l.cfg.Dir); err != nil {
		return err
	}
	f, err := l.cfg.FS.Open(c.name, os.O_RDONLY)
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		_ = f.Close()
		return ErrClosed
	}
	c.previous, l.checkpoint = l.checkpoint, c.file&^checkpointBit
	l.files.add(c.file, &handle{f: f, name: c.name, salt: c.salt, size: c.at})
	return nil
}

// Abort drops the checkpoint. After Commit it does nothing.
func (c *Checkpoint) Abort() error {
	if c.finished {
		return nil
	}
	return c.abort()
}

// abort returns the checkpoint's error. If there is none, it returns the error of closing or
// removing the file. A file that stays does no harm, because Open removes it.
func (c *Checkpoint) abort() error {
	c.finish()
	return cmp.Or(c.err, c.f.Close(), c.log.cfg.FS.Remove(c.name+tmpSuffix))
}

func (c *Checkpoint) finish() {
	c.finished = true
	c.log.mu.Lock()
	defer c.log.mu.Unlock()
	c.log.checkpointing = false
}

// Release removes the files that a committed checkpoint makes unnecessary. It keeps this checkpoint
// and the previous one, with all segments since the previous one, so that a corrupt checkpoint
// loses no data. Positions in removed files become invalid. Until there are two checkpoints
// everything is kept. After an error, the next Release removes the rest.
func (c *Checkpoint) Release() error {
	if !c.finished || c.err != nil {
		return c.err
	}
	l := c.log
	l.mu.Lock()
	closed := l.closed
	l.mu.Unlock()
	if closed {
		return ErrClosed
	}
	names, err := l.cfg.FS.List(l.cfg.Dir)
	if err != nil {
		return err
	}
	removed := false
	for _, name := range names {
		file, ok := parseName(name)
		if !ok || !c.obsoletes(file) {
			continue
		}
		err = l.files.drop(file)
		if err == nil {
			err = l.cfg.FS.Remove(filepath.Join(l.cfg.Dir, name))
		}
		if err != nil {
			return err
		}
		removed = true
	}
	if !removed {
		return nil
	}
	return l.cfg.FS.SyncDir(l.cfg.Dir)
}

// obsoletes reports whether this checkpoint makes a file unnecessary. That includes corrupt
// checkpoints between the two that are kept.
func (c *Checkpoint) obsoletes(file uint64) bool {
	number := file &^ checkpointBit
	if file&checkpointBit != 0 {
		return number < c.file&^checkpointBit && number != c.previous
	}
	return number < c.previous
}
