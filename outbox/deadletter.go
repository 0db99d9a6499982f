package outbox

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// retry implements Box.Retry.
func (s *sender) retry(ctx context.Context, id string) error {
	return s.note(ctx, id, kindRevive, func(e *entry, expires int64) {
		e.status, e.attempts, e.lastErr, e.refusedAt, e.refusing, e.canceled = pending, 0, "", 0, false, false
		e.ending, e.expires = ending{}, expires
		s.scheduleLocked(e)
	})
}

// drop implements Box.Drop.
func (s *sender) drop(ctx context.Context, id string) error {
	return s.note(ctx, id, kindForget, func(e *entry, _ int64) {
		delete(s.index, e.id)
		e.wakeLocked()
	})
}

// note applies an operator's decision about a dead letter, and logs it. If ctx is that of a call,
// its caller has decided.
func (s *sender) note(ctx context.Context, id string, kind uint8, do func(e *entry, expires int64)) error {
	method, err := s.noteDown(id, kind, do)
	if err != nil {
		return err
	}
	decision := "retry"
	if kind == kindForget {
		decision = "drop"
	}
	line := s.cfg.Logger.Info().Str("id", id).Str("method", method).Str("decision", decision)
	if info, ok := rpc.InfoFrom(ctx); ok {
		line = line.Stringer("by", info.Caller)
	}
	line.Msg("a dead letter was retried or dropped")
	return nil
}

// noteDown writes a decision to the log of calls and then applies it. It returns the call's method.
func (s *sender) noteDown(id string, kind uint8, do func(e *entry, expires int64)) (method string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.index[id]
	switch {
	case e == nil || e.status == writing:
		return "", unknown(id)
	case e.status == done:
		return "", rpc.Errorf(rpc.FailedPrecondition, "the call %s is done; only a dead letter can be tried again or dropped", id)
	case e.status != dead:
		return "", rpc.Errorf(rpc.FailedPrecondition, "the call %s is %s; only a dead letter can be tried again or dropped; cancel it first", id, e.status)
	case kind == kindRevive && e.code == rpc.DeadlineExceeded && time.Since(time.UnixMilli(e.expires)) > s.cfg.Retention/2:
		return "", rpc.Errorf(rpc.FailedPrecondition, "the call %s has expired long ago: it may have been executed, and its receiver may not know that any more", id)
	}
	if err := s.writableLocked(); err != nil {
		return "", err
	}
	rec := noteRecord{seq: e.seq, expires: e.expiry(time.Now(), s.cfg.Expire)}
	if _, err := s.log.Append(kind, rec.append(nil)); err != nil { // holding mu during the write is acceptable, because this is rare
		return "", writeError(err)
	}
	do(e, rec.expires)
	return e.method, nil
}

// cancel implements Box.Cancel.
func (s *sender) cancel(ctx context.Context, id string) (CallInfo, error) {
	for asked := false; ; asked = true {
		s.mu.Lock()
		info, ended, err := s.tryCancelLocked(id, asked)
		s.mu.Unlock()
		if ended == nil {
			return info, err
		}
		select {
		case <-ended:
		case <-ctx.Done():
			return CallInfo{}, rpc.AsError(ctx.Err())
		}
	}
}

// tryCancelLocked cancels a call. If an attempt is in flight, it interrupts the attempt and returns
// a channel that is closed once the attempt has ended. asked means that the caller has done so
// before.
func (s *sender) tryCancelLocked(id string, asked bool) (info CallInfo, ended <-chan struct{}, err error) {
	e := s.index[id]
	if e == nil || e.status == writing {
		return info, nil, unknown(id)
	}
	if asked && e.status == dead && e.canceled {
		return s.callInfoLocked(e), nil, nil
	}
	if e.status != pending {
		return info, nil, rpc.Errorf(rpc.FailedPrecondition, "the call %s is %s; only a pending one can be cancelled", id, e.status)
	}
	if err := s.writableLocked(); err != nil {
		return info, nil, err
	}
	if q := s.schedule.later.waits[e]; q != nil {
		if q.by != nil {
			return info, nil, rpc.Errorf(rpc.Unavailable, "the call %s is on its way to another node, because this one leaves; ask that node", id)
		}
	} else if q := s.schedule.queues[e.key]; q.by != nil && q.calls[0] == e {
		e.canceled = true
		q.by.stop()
		return info, e.waitLocked(), nil
	}
	if err := s.cancelLocked(e); err != nil {
		return info, nil, err
	}
	s.retainLocked(e)
	s.removeLocked(e)
	return s.callInfoLocked(e), nil, nil
}

// cancelLocked makes a call a dead letter, first on disk. Holding mu during the write is
// acceptable, because cancellations are rare. The caller removes the call from its queue.
func (s *sender) cancelLocked(e *entry) error {
	now := time.Now().UnixMilli()
	why := rpc.Errorf(rpc.Canceled, "cancelled after %s", e.history())
	r := e.end()
	r.ending = ending{ended: now, code: why.Code, message: why.Message}
	if _, err := s.log.Append(kindDead, r.append(nil)); err != nil {
		s.failLocked(err)
		e.canceled = false
		e.wakeLocked() // those waiting find the reason in the box
		return writeError(err)
	}
	e.canceled = true
	s.deadLocked(e, now, why)
	return nil
}
