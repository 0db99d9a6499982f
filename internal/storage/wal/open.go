package wal

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// Recovery describes what Open found.
type Recovery struct {
	Checkpoint uint64    // the checkpoint that was read, 0 if none
	Made       time.Time // when the checkpoint was begun
	Restored   int       // records in the checkpoint
	Fallback   bool      // a newer checkpoint is corrupt, so an older one was read, or none
	Damage     error     // error of the newest corrupt checkpoint, or nil
	From       Position  // the recovery point, where replay of the segments began
	End        Position  // end of the last batch
	Records    int       // records replayed from segments
	Bytes      int64     // bytes read from the checkpoint and the segments
	Cut        int64     // bytes of a torn write that were truncated, or would be without ReadOnly
	Took       time.Duration
}

// Open opens the log in a directory and passes all records to replay, in order. First come the
// records of the newest intact checkpoint. Then come those appended since it was begun, whose
// effects may partly be in the checkpoint already. An error of replay stops Open and is returned
// unchanged.
//
// Open returns a *CorruptError or a *NewerFormatError, which name the file, a *disk.InUseError, an
// error of the kind disk.ErrFull or disk.ErrReadOnly, or another file system error. After an error
// nothing stays open, and the caller must discard what replay has received.
//
// With ReadOnly, Open can read a directory that is in use. An error that wraps fs.ErrNotExist then
// means that the directory's owner has just released a file. Try again.
func Open(cfg Config, replay func(Record) error) (*Log, *Recovery, error) {
	begun := time.Now()
	l := &Log{
		cfg: cfg.withDefaults(), files: files{open: make(map[uint64]*handle)},
		quit: make(chan struct{}), flushed: make(chan struct{}), lazy: make(chan struct{}, 1),
	}
	ready := make(chan struct{})
	close(ready)
	l.cur = l.nextBatchLocked(ready)
	r := &recoverer{l: l, replay: replay}
	err := l.prepare()
	if err == nil {
		err = r.run()
	}
	if err != nil {
		_ = l.files.dropAll()
		if l.lock != nil {
			_ = l.lock.Close()
		}
		return nil, nil, err
	}
	l.stats.End = r.found.End
	if l.tail.h != nil {
		l.stats.End = Position{l.tail.number, l.tail.end}
	}
	go l.flusher()
	r.found.Took = time.Since(begun)
	return l, &r.found, nil
}

// prepare creates the directory and locks it.
func (l *Log) prepare() error {
	if l.cfg.ReadOnly {
		return nil
	}
	_, err := l.cfg.FS.List(l.cfg.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		if err = l.cfg.FS.MkdirAll(l.cfg.Dir); err == nil {
			err = l.cfg.FS.SyncDir(filepath.Dir(l.cfg.Dir))
		}
	}
	if err != nil {
		return err
	}
	l.lock, err = l.cfg.FS.Lock(filepath.Join(l.cfg.Dir, lockName))
	return err
}

// create begins a segment and syncs it. before is where the previous segment ends. Any old content
// is lost: the file may be a segment without batches.
func (l *Log) create(number uint64, before int64) (*handle, error) {
	h := header{magic: segmentMagic, log: l.id, number: number, salt: random(), extra: before}
	name := pathOf(l.cfg.Dir, number)
	f, err := l.cfg.FS.Open(name, os.O_RDWR|os.O_CREATE)
	if err != nil {
		return nil, err
	}
	_, err = f.WriteAt(h.encode(), 0)
	if err == nil {
		err = f.Truncate(headerSize)
	}
	if err == nil {
		err = f.Sync()
	}
	if err == nil {
		err = l.cfg.FS.SyncDir(l.cfg.Dir)
	}
	if err != nil {
		_ = f.Close()
		return nil, err
	}
	return &handle{f: f, name: name, salt: h.salt, size: headerSize}, nil
}

// random returns a random number other than 0.
func random() uint64 {
	for {
		var b [8]byte
		_, _ = rand.Read(b[:]) // never fails
		if n := binary.LittleEndian.Uint64(b[:]); n != 0 {
			return n
		}
	}
}
