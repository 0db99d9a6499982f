package wal

import (
	"cmp"
	"errors"
	"os"
	"slices"
)

// findFirstSegment finds the first segment to replay and checks that none is missing from there on.
// numbers are the existing segments, in order.
func (r *recoverer) findFirstSegment(numbers []uint64) error {
	from := max(r.found.Checkpoint, 1)
	r.found.From = Position{from, headerSize}
	r.found.End = r.found.From
	if len(numbers) == 0 && len(r.checkpoints) == 0 {
		return nil // a new log
	}
	i, ok := slices.BinarySearch(numbers, from)
	if !ok {
		if r.found.Damage != nil && r.found.Checkpoint == 0 {
			return r.found.Damage // no older checkpoint to fall back on
		}
		return &CorruptError{File: pathOf(r.l.cfg.Dir, from), Why: "the file is missing"}
	}
	for j, number := range numbers[i:] {
		if want := from + uint64(j); number != want {
			return &CorruptError{File: pathOf(r.l.cfg.Dir, want), Why: "the file is missing"}
		}
	}
	return nil
}

// openSegments opens the segments from the recovery point on and reads their headers.
func (r *recoverer) openSegments(numbers []uint64) error {
	for _, number := range numbers {
		if number < r.found.From.File() {
			continue // released, or about to be
		}
		last := number == numbers[len(numbers)-1]
		h, head, size, err := r.open(number)
		if last && errors.Is(err, ErrCorrupt) && size <= headerSize && number != r.found.Checkpoint {
			// A crash interrupted its creation. Batches are written only after the segment's header
			// was synced, and so are checkpoints that begin with the segment.
			r.torn = number
			r.found.Cut += size
			return nil
		}
		if err != nil {
			return err
		}
		r.l.id = head.log
		r.l.files.add(number, h)
		r.segments = append(r.segments, &segment{number: number, header: head, h: h, bytes: size})
	}
	return nil
}

// replaySegment replays a segment. If another one follows, its header says where this one must end.
func (r *recoverer) replaySegment(i int, seg *segment) error {
	s := newScan(seg.h.name, seg.number, seg.header, seg.h.f, seg.bytes)
	last, until := i == len(r.segments)-1, seg.bytes
	if !last {
		until = r.segments[i+1].header.extra
	}
	for s.start < until {
		whole, err := s.next()
		if err == nil && !whole {
			if !last {
				return s.corrupt()
			}
			if err = r.checkTornWrite(s); err == nil {
				break
			}
		}
		if err != nil {
			return err
		}
		r.lastAt = s.start
		n, err := s.batch(r.replay)
		r.found.Records += n
		if err != nil {
			return err
		}
	}
	if !last && s.start != until {
		return &CorruptError{File: s.name, Offset: s.start, Why: "its length does not match the next segment's header"}
	}
	r.found.Bytes += s.start
	r.found.End = Position{seg.number, s.start}
	r.l.files.resize(seg.number, s.start)
	return nil
}

// checkTornWrite handles a last segment that is invalid from s.start on. It returns an error if the
// segment is corrupt, and nil if the rest is a torn write that may be truncated.
func (r *recoverer) checkTornWrite(s *scan) error {
	bad, why := s.bad, s.why
	marked, err := s.hasSyncMarker()
	if err != nil {
		return err
	}
	if marked && s.start+commitSize == s.w.size {
		return nil // the log was closed or idle
	}
	synced, err := s.synced()
	if err != nil {
		return err
	}
	if synced {
		return &CorruptError{File: s.name, Offset: bad, Why: why}
	}
	r.found.Cut += s.w.size - s.start
	return nil
}

// begin makes the last segment durable and begins a new one, because each segment is written by one
// Open at most. A last segment without batches is recreated instead.
func (r *recoverer) begin() error {
	l := r.l
	number, before := r.found.From.File(), int64(0)
	if n := len(r.segments); n > 0 {
		seg, end := r.segments[n-1], r.found.End.offset
		number, before = seg.number+1, end
		if end > headerSize {
			if err := r.rewriteTail(seg, end); err != nil {
				return err
			}
		} else if r.torn == 0 { // the segment has no batches, so it is recreated
			number, before = seg.number, seg.header.extra
			if err := l.files.drop(number); err != nil {
				return err
			}
		}
	}
	if l.id == 0 {
		l.id = random()
	}
	h, err := l.create(number, before)
	if err != nil {
		return err
	}
	l.tail = tail{h: h, number: number, end: headerSize, sum: newChecksummer()}
	l.files.add(number, h)
	return nil
}

// rewriteTail truncates the segment at end, and writes and syncs its last batch again. That batch
// was readable, but perhaps only from the page cache: after a failed sync, the kernel does not
// retry the write.
func (r *recoverer) rewriteTail(seg *segment, end int64) error {
	b := make([]byte, end-r.lastAt)
	if _, err := seg.h.f.ReadAt(b, r.lastAt); err != nil {
		return err
	}
	f, err := r.l.cfg.FS.Open(seg.h.name, os.O_RDWR)
	if err != nil {
		return err
	}
	if seg.bytes > end {
		err = f.Truncate(end)
	}
	if err == nil {
		_, err = f.WriteAt(b, r.lastAt)
	}
	if err == nil {
		err = f.Sync()
	}
	return cmp.Or(err, f.Close())
}
