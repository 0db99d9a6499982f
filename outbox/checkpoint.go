package outbox

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/meshnode/meshnode/internal/storage/wal"
)

// moved is a call in a checkpoint, with the old and the new position of its record.
type moved struct {
	e        *entry
	from, to wal.Position
	expires  int64
	kind     uint8 // kind of end; 0: the call has not ended
	end      endRecord
	state    []byte // encoded stateRecord of a pending call; nil: none is needed
}

// checkpoint implements Box.Checkpoint.
func (s *sender) checkpoint() error {
	s.checkpoints.Lock()
	defer s.checkpoints.Unlock()
	s.writes.Lock() // so that index reflects everything appended before Begin
	cp, err := s.log.Begin()
	s.writes.Unlock()
	if err != nil {
		return fmt.Errorf("outbox: checkpoint: %w", err)
	}
	s.mu.Lock() // after Begin: changes missed here are in the log after the checkpoint
	s.logged = 0
	live := make([]moved, 0, len(s.index))
	for _, e := range s.index {
		if e.status != writing {
			m := e.movedLocked()
			m.state = s.stateLocked(e)
			live = append(live, m)
		}
	}
	box := boxRecord{box: s.box, next: s.next}
	s.mu.Unlock()
	slices.SortFunc(live, func(x, y moved) int { return cmp.Compare(x.e.seq, y.e.seq) })
	if err := s.writeCheckpoint(cp, &box, live); err != nil {
		cp.Abort()
		return fmt.Errorf("outbox: checkpoint: %w", err)
	}
	s.mu.Lock()
	for i := range live {
		live[i].e.pos = live[i].to
	}
	s.mu.Unlock()
	s.count(func(c *Counts) { c.Checkpoints++ })
	if err := cp.Release(); err != nil {
		return fmt.Errorf("outbox: what a checkpoint replaces cannot be removed: %w", err)
	}
	return nil
}

func (e *entry) movedLocked() moved {
	m := moved{e: e, from: e.pos, expires: e.expires, end: e.end()}
	switch e.status {
	case done:
		m.kind = kindDone
	case dead:
		m.kind = kindDead
	}
	return m
}

func (s *sender) writeCheckpoint(cp *wal.Checkpoint, box *boxRecord, live []moved) error {
	if _, err := cp.Add(kindBox, box.append(nil)); err != nil {
		return err
	}
	for i := range live {
		m := &live[i]
		rec, err := s.log.Read(m.from, nil)
		if err != nil {
			return err
		}
		call, err := decodeCall(rec.Kind, rec.Data)
		if err != nil {
			return err
		}
		call.expires = m.expires // Retry gives a dead letter a new expiry
		if m.to, err = cp.Add(call.kind(), call.append(nil)); err != nil {
			return err
		}
		if m.state != nil {
			if _, err := cp.Add(kindState, m.state); err != nil {
				return err
			}
		}
		if m.kind == 0 {
			continue
		}
		if _, err := cp.Add(m.kind, m.end.append(nil)); err != nil {
			return err
		}
	}
	return cp.Commit()
}

// checkpointDue reports whether at least Config.Checkpoint bytes were logged since the latest one.
func (s *sender) checkpointDue() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.broken == nil && s.logged >= s.cfg.Checkpoint
}
