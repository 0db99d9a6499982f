package outbox

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// outcome is the result of an attempt.
type outcome struct {
	reply   []byte
	err     *rpc.Error // nil: the call was executed
	verdict Verdict    // about err
	durable bool       // the call is a dead letter on disk, and writes is locked for reading
	undone  bool       // with err: the attempt had no effect
	handler handlerKind
}

// cleared reports whether an attempt has shown that its call does not crash the process that
// executes it. This is so if a handler has answered with an error, except for errors that mean "not
// now": the handler may not have done any work yet.
func (o *outcome) cleared() bool {
	if o.err == nil || o.handler == unknownHandler {
		return false
	}
	switch o.err.Code {
	case rpc.Unavailable, rpc.ResourceExhausted, rpc.DeadlineExceeded, rpc.Canceled, rpc.NotOwner:
		return false
	}
	return true
}

// errTooLate is the error of a call that expired before an attempt could be made.
var errTooLate = rpc.Errorf(rpc.DeadlineExceeded, "expired")

func expired(e *entry) *rpc.Error {
	return rpc.Errorf(rpc.DeadlineExceeded, "expired after %s", e.history())
}

// deadLetter writes a call's end to disk if its latest attempt makes it a dead letter. Only then
// may anyone learn of it, and only then may the next call of the key be made. The receiver does not
// remember a failed call, as it does an executed one, and would execute it if it came again.
// deadLetter also records the findings of the attempt in now.
func (s *sender) deadLetter(ctx context.Context, now *entry, o *outcome) {
	if o.handler != unknownHandler {
		now.handler = o.handler
	}
	if o.err == nil {
		return
	}
	at := time.Now().UnixMilli()
	if o.err != errTooLate {
		now.lastErr = o.err.Error()
		now.mayHaveRun = now.mayHaveRun || !o.undone
	}
	switch {
	case ctx.Err() != nil:
		return
	case at >= now.expires:
		o.err = expired(now)
	case !s.refusedForGood(now, o, at):
		return
	}
	now.ending = ending{ended: at, code: o.err.Code, message: o.err.Message}
	r := now.end()
	s.writes.RLock()
	if _, err := s.log.Append(kindDead, r.append(nil)); err != nil {
		s.writes.RUnlock()
		s.mu.Lock()
		s.failLocked(err)
		s.mu.Unlock()
		return
	}
	o.durable = true
}

// refusedForGood reports whether the verdict on an attempt ends the call. It also records when the
// owner began to refuse it.
func (s *sender) refusedForGood(now *entry, o *outcome, at int64) bool {
	switch o.verdict {
	case GiveUp:
		return true
	case GiveUpLater:
		if now.refusedAt == 0 {
			now.refusedAt = at
		}
		now.refusing = true
		return at-now.refusedAt >= s.cfg.GiveUpAfter.Milliseconds()
	}
	now.refusing = false
	if o.cleared() { // the method is served
		now.refusedAt = 0
	}
	return false
}

// endAttemptLocked applies the outcome of an attempt to the first call of a queue.
func (s *sender) endAttemptLocked(q *keyQueue, e, was *entry, o *outcome) {
	now := time.Now().UnixMilli()
	news := e.refusedAt != was.refusedAt
	e.lastErr, e.mayHaveRun, e.refusedAt, e.refusing = was.lastErr, was.mayHaveRun, was.refusedAt, was.refusing
	e.handler = was.handler
	if ls := s.losses[e.seq]; ls != nil && o.cleared() {
		delete(s.losses, e.seq)
		news = news || len(ls.down) > 0
	}
	switch {
	case o.durable:
		s.deadLocked(e, now, o.err)
	case o.err == nil:
		s.doneLocked(e, now, o.reply)
	case q.by.ctx.Err() == nil:
		if news {
			s.logStateLocked(e)
		}
		q.tries++
		s.pauseLocked(q, s.backoff(q.tries))
		return
	case e.canceled && s.ctx.Err() == nil && s.cancelLocked(e) == nil:
	default: // the box closes, or the node leaves: retry, whatever the outcome was
		s.pauseLocked(q, 0)
		return
	}
	s.retainLocked(e)
	s.popLocked(q)
}

// backoff returns the pause after the given number of consecutive failures, with jitter.
func (s *sender) backoff(tries int) time.Duration {
	d := s.cfg.BackoffMin << min(tries-1, 20)
	if d <= 0 || d > s.cfg.BackoffMax {
		d = s.cfg.BackoffMax
	}
	return s.jitter(d)
}

// deadLocked marks a call as a dead letter. Its record is already on disk.
func (s *sender) deadLocked(e *entry, now int64, why *rpc.Error) {
	e.status, e.ending = dead, ending{ended: now, code: why.Code, message: why.Message}
	s.count(func(c *Counts) { c.Dead++ })
	s.repeats.Warn().Str("id", e.id).Str("method", e.method).Str("key", e.key).Err(why).Msg("a durable call is given up: it is a dead letter now")
}

// doneLocked marks a call as executed. Its record goes to disk with the next commit. If the record
// is lost, the call is made again, and the receiver recognizes it. The record is written under mu,
// so that no checkpoint misses it.
func (s *sender) doneLocked(e *entry, now int64, reply []byte) {
	e.status, e.mayHaveRun, e.ending = done, false, ending{ended: now, reply: reply}
	s.count(func(c *Counts) { c.Done++ })
	r := e.end()
	if err := s.log.Lazy(kindDone, r.append(nil)); err != nil {
		s.failLocked(err)
	}
}

// await implements Box.Await.
func (s *sender) await(ctx context.Context, id string) (rpc.DurableOutcome, error) {
	for {
		s.mu.Lock()
		e := s.index[id]
		if e == nil {
			s.mu.Unlock()
			return rpc.DurableOutcome{}, rpc.Errorf(rpc.NotFound, "no durable call %s is known; results are kept for %v", id, s.cfg.Retention)
		}
		if e.status == done || e.status == dead {
			defer s.mu.Unlock()
			return e.outcomeLocked(), nil
		}
		if s.closed {
			s.mu.Unlock()
			return rpc.DurableOutcome{}, rpc.Errorf(rpc.Unavailable, "%v", ErrClosed)
		}
		changed := e.waitLocked()
		s.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return rpc.DurableOutcome{}, s.stillPending(e, ctx.Err())
		}
	}
}

// stillPending adds what holds a call up to the error that has ended a wait for it.
func (s *sender) stillPending(e *entry, err error) *rpc.Error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.index[e.id] == e && e.status == pending {
		if why := s.callInfoLocked(e).Reason; why != "" {
			err = pendingError(err, why)
		}
	}
	return rpc.AsError(err)
}

// pendingError returns the error of a wait that has ended while the call is held up.
func pendingError(err error, why string) error {
	return fmt.Errorf("%w; the call is still pending: %s", err, why)
}

// outcomeLocked returns how a call ended. The caller owns the reply.
func (e *entry) outcomeLocked() rpc.DurableOutcome {
	if e.status == dead {
		return rpc.DurableOutcome{Err: &rpc.Error{Code: e.code, Message: e.message}}
	}
	return rpc.DurableOutcome{Reply: bytes.Clone(e.reply)}
}

// retainLocked keeps the result of a call for a while and wakes the goroutines that wait for it.
func (s *sender) retainLocked(e *entry) {
	delete(s.losses, e.seq)
	if e.status == done {
		s.finished = append(s.finished, e)
		s.limitDone(&s.finished, time.UnixMilli(e.ended), s.forgetLocked)
	}
	e.wakeLocked()
}

func (s *sender) forgetLocked(e *entry) {
	if s.index[e.id] == e {
		delete(s.index, e.id)
	}
}

// forgetFinished drops expired results.
func (s *sender) forgetFinished(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.limitDone(&s.finished, now, s.forgetLocked)
}

// limitDone drops the oldest results from a list while there are more than Config.MaxResults, and
// those older than Config.Retention.
func (s *sender) limitDone(list *[]*entry, now time.Time, drop func(*entry)) {
	old := now.Add(-s.cfg.Retention).UnixMilli()
	for l := *list; len(l) > 0 && (len(l) > s.cfg.MaxResults || l[0].ended <= old); l = *list {
		drop(l[0])
		l[0] = nil
		*list = l[1:]
	}
}
