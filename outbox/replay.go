package outbox

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/storage/wal"
)

// replay rebuilds a sender's state from its records. The contents of a checkpoint may be newer than
// its position says. A record may therefore come a second time, or belong to a call that is gone.
type replay struct {
	s         *sender
	now       time.Time
	box, next uint64
	bySeq     map[uint64]*entry
	done      []*entry // in the order in which they ended
}

func newReplay(s *sender, now time.Time) *replay {
	return &replay{s: s, now: now, next: 1, bySeq: map[uint64]*entry{}}
}

// record applies one record.
func (r *replay) record(rec wal.Record) error {
	switch rec.Kind {
	case kindCall, kindLater:
		c, err := decodeCall(rec.Kind, rec.Data)
		if err == nil {
			r.call(&c, rec.Pos)
		}
		return err
	case kindDone, kindDead:
		c, err := decodeEnd(rec.Data)
		if err == nil {
			r.end(&c, rec)
		}
		return err
	case kindRevive, kindForget:
		c, err := decodeNote(rec.Data)
		if err == nil {
			r.note(&c, rec.Kind)
		}
		return err
	case kindState:
		c, err := decodeState(rec.Data)
		if err == nil {
			r.state(&c)
		}
		return err
	case kindBox:
		c, err := decodeBox(rec.Data)
		if err == nil {
			r.box, r.next = c.box, max(r.next, c.next)
		}
		return err
	}
	return errRecord
}

func (r *replay) call(c *callRecord, pos wal.Position) {
	r.next = max(r.next, c.seq+1)
	if e := r.bySeq[c.seq]; e != nil {
		e.pos = pos // a second record, after the checkpoint that contains the call
		return
	}
	e := &entry{callHead: c.callHead, expires: c.expires, pos: pos, status: pending}
	r.bySeq[c.seq] = e
	r.s.index[c.id] = e
}

func (r *replay) end(c *endRecord, rec wal.Record) {
	e := r.bySeq[c.seq]
	if e == nil {
		return
	}
	delete(r.s.losses, e.seq)
	e.ending, e.attempts, e.mayHaveRun, e.handler = c.ending, c.attempts, c.mayHaveRun, c.handler
	e.reply = bytes.Clone(c.reply)
	if rec.Kind == kindDead {
		e.status = dead
		return
	}
	e.status = done
	r.done = append(r.done, e)
	r.s.limitDone(&r.done, r.now, r.drop)
}

func (r *replay) note(c *noteRecord, kind uint8) {
	e := r.bySeq[c.seq]
	switch {
	case e == nil:
	case kind == kindForget:
		r.drop(e)
	case e.status == dead:
		e.status, e.expires, e.ending = pending, c.expires, ending{}
		e.attempts, e.mayHaveRun, e.refusedAt = 0, true, 0
	}
}

func (r *replay) state(c *stateRecord) {
	e := r.bySeq[c.seq]
	if e == nil || e.status != pending {
		return
	}
	e.refusedAt = c.refusedAt
	delete(r.s.losses, e.seq)
	if len(c.down) > 0 {
		r.s.losses[e.seq] = &losses{down: c.down}
	}
}

func (r *replay) drop(e *entry) {
	delete(r.bySeq, e.seq)
	delete(r.s.losses, e.seq)
	if r.s.index[e.id] == e {
		delete(r.s.index, e.id)
	}
}

// finish puts the recovered calls into the sender, in the order in which they were enqueued.
func (r *replay) finish() {
	s := r.s
	all := make([]*entry, 0, len(r.bySeq))
	for _, e := range r.bySeq {
		all = append(all, e)
	}
	slices.SortFunc(all, func(x, y *entry) int { return cmp.Compare(x.seq, y.seq) })
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range all {
		switch e.status {
		case pending:
			s.found.Pending++
			if s.scheduleLocked(e); s.isLaterLocked(e) {
				continue
			}
			e.mayHaveRun = true // there may have been attempts that were not recorded
			if s.found.Oldest.IsZero() {
				s.found.Oldest = time.UnixMilli(e.enqueued)
			}
		case dead:
			s.found.Dead++
		case done:
			s.found.Done++
		}
	}
	s.finished = r.done
}
