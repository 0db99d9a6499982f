package wal

import (
	"cmp"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// recoverer is the state of crash recovery during Open.
type recoverer struct {
	l      *Log
	replay func(Record) error
	found  Recovery

	checkpoints []uint64 // as in Position.file, newest first
	segments    []*segment
	torn        uint64 // number of a last segment whose creation was interrupted, 0 if none
	lastAt      int64  // where the last batch of the last segment begins
}

// segment is one file to replay.
type segment struct {
	number uint64
	header header
	h      *handle
	bytes  int64 // size of the file
}

func (r *recoverer) run() error {
	numbers, err := r.list()
	if err != nil {
		return err
	}
	if err := r.readCheckpoint(); err != nil {
		return err
	}
	if err := r.findFirstSegment(numbers); err != nil {
		return err
	}
	if err := r.openSegments(numbers); err != nil {
		return err
	}
	for i, s := range r.segments {
		if err := r.replaySegment(i, s); err != nil {
			return err
		}
	}
	if r.l.cfg.ReadOnly {
		return nil
	}
	return r.begin()
}

// list finds the log's files and, unless ReadOnly is set, removes unfinished checkpoints. It
// returns the numbers of all segments, in order.
func (r *recoverer) list() (numbers []uint64, err error) {
	names, err := r.l.cfg.FS.List(r.l.cfg.Dir)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		file, ok := parseName(name)
		whole, tmp := strings.CutSuffix(name, tmpSuffix)
		switch {
		case ok && file&checkpointBit != 0:
			r.checkpoints = append(r.checkpoints, file)
		case ok:
			numbers = append(numbers, file)
		case tmp && !r.l.cfg.ReadOnly:
			if _, ours := parseName(whole); ours {
				if err := r.l.cfg.FS.Remove(filepath.Join(r.l.cfg.Dir, name)); err != nil {
					return nil, err
				}
			}
		}
	}
	slices.Sort(numbers)
	slices.SortFunc(r.checkpoints, func(a, b uint64) int { return cmp.Compare(b, a) })
	return numbers, nil
}

// readCheckpoint replays the newest intact checkpoint. A checkpoint is replayed only after it has
// been checked to its end.
func (r *recoverer) readCheckpoint() error {
	for _, file := range r.checkpoints {
		h, head, size, err := r.open(file)
		if err == nil {
			if _, err = newScan(h.name, file, head, h.f, size).checkpoint(nil); err == nil {
				return r.replayCheckpoint(file, h, head, size)
			}
			_ = h.f.Close()
		}
		if !errors.Is(err, ErrCorrupt) {
			return err
		}
		r.found.Fallback = true
		r.found.Damage = cmp.Or(r.found.Damage, err)
	}
	return nil
}

func (r *recoverer) replayCheckpoint(file uint64, h *handle, head header, size int64) (err error) {
	h.size = size
	r.l.files.add(file, h)
	r.l.id, r.l.checkpoint = head.log, file&^checkpointBit
	r.found.Checkpoint, r.found.Made = r.l.checkpoint, time.UnixMilli(head.extra)
	r.found.Bytes += size
	r.found.Restored, err = newScan(h.name, file, head, h.f, size).checkpoint(r.replay)
	return err
}

// open opens a file and reads its header. On an error it closes the file again.
func (r *recoverer) open(file uint64) (h *handle, head header, size int64, err error) {
	name := pathOf(r.l.cfg.Dir, file)
	f, err := r.l.cfg.FS.Open(name, os.O_RDONLY)
	if err != nil {
		return nil, head, 0, err
	}
	defer func() {
		if err != nil {
			_ = f.Close()
		}
	}()
	if size, err = f.Size(); err != nil {
		return nil, head, 0, err
	}
	b := make([]byte, min(headerSize, size))
	if _, err = f.ReadAt(b, 0); err != nil && !errors.Is(err, io.EOF) {
		return nil, head, 0, err
	}
	magic := segmentMagic
	if file&checkpointBit != 0 {
		magic = checkpointMagic
	}
	head, err = decodeHeader(name, magic, file&^checkpointBit, b)
	if err == nil && r.l.id != 0 && head.log != r.l.id {
		err = &CorruptError{File: name, Why: "it belongs to another log"}
	}
	if err != nil {
		return nil, head, size, err
	}
	return &handle{f: f, name: name, salt: head.salt}, head, size, nil
}
