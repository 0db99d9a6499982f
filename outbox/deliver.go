package outbox

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/rpc"
)

// work makes the calls of ready queues until none is left. Application code that runs within it,
// such as a client interceptor, may end the goroutine. Another goroutine then continues the work.
func (s *sender) work(w *worker) {
	returned := false
	defer func() {
		if !returned {
			s.tasks.Go(func() { s.work(w) })
		}
	}()
	for s.makeNext(w) {
	}
	returned = true
}

// makeNext makes the call of the first ready queue and reports whether there was one.
func (s *sender) makeNext(w *worker) bool {
	s.mu.Lock()
	q := s.nextLocked(w)
	if q == nil {
		s.mu.Unlock()
		return false
	}
	ctx, e := w.ctx, q.calls[0]
	e.attempts++
	now := *e
	s.mu.Unlock()
	var o outcome
	dispatch.GuardTo(func() (any, error) {
		if o = s.attempt(ctx, &now, e); o.err != nil && o.verdict != GiveUp {
			o.verdict = s.judge(&now, o.err)
		}
		return nil, nil
	}, func(_ any, failed error) {
		if failed != nil {
			was := o
			o = s.cutShort(failed)
			o.undone, o.handler = was.err != nil && was.undone, was.handler
		}
		s.deadLetter(ctx, &now, &o)
		s.mu.Lock()
		s.endAttemptLocked(q, e, &now, &o)
		q.by = nil
		s.mu.Unlock()
		if o.durable {
			s.writes.RUnlock()
		}
	})
	return true
}

// cutShort returns the outcome of an attempt that application code has ended by a panic or by
// ending its goroutine.
func (s *sender) cutShort(err error) outcome {
	s.cfg.Logger.Error().Err(err).Msg("Config.Judge or a client interceptor did not return")
	return outcome{err: rpc.Errorf(rpc.Internal, "%v", err)}
}

// attempt makes a call once. now is a copy of the entry from when the attempt began.
func (s *sender) attempt(ctx context.Context, now, e *entry) outcome {
	left := time.Until(time.UnixMilli(now.expires))
	if left <= 0 {
		return outcome{err: errTooLate, undone: true}
	}
	alone, refusal := s.checkLosses(ctx, e)
	if refusal != nil {
		return outcome{err: refusal, verdict: GiveUp}
	}
	if alone {
		done, err := s.turn(ctx, e.key)
		if err != nil {
			return outcome{err: err, undone: true}
		}
		defer done()
	}
	owner := ""
	if s.cfg.Orphans.ServeAfter > 0 {
		table := s.node.TableOf(rpcspec.ServiceOf(e.method))
		owner = table.Owner(table.Partition(e.key))
	}
	call, err := s.delivery(now, e, alone)
	if err != nil {
		return outcome{err: err, undone: true}
	}
	call.Timeout = min(s.cfg.Attempt, left)
	return s.outcomeOf(ctx, e, call, s.node.Invoke(ctx, call), owner)
}

// delivery returns the call that carries a durable call to its receiver. The request is in memory
// of its own, because a call that ends early may still be using it.
func (s *sender) delivery(now, e *entry, alone bool) (*rpc.Call, *rpc.Error) {
	// The transport to the receiver may repeat an attempt, because the receiver knows what it has
	// executed. This does not hold if another node may serve the partition without that knowledge.
	opts := []rpc.MethodOption{rpc.Idempotent()}
	if s.cfg.Orphans.ServeAfter > 0 {
		opts = nil
	}
	r, err := s.readCall(e)
	if err != nil {
		return nil, rpc.Errorf(rpc.Internal, "%v", err)
	}
	spec, err := rpc.Untyped(e.method, opts...)
	if err != nil {
		return nil, rpc.AsError(err)
	}
	h := header{id: e.id, hash: e.hash, expires: time.UnixMilli(now.expires), attempt: now.attempts, alone: alone}
	call := &rpc.Call{
		Spec: spec, Dest: rpc.Dest{Kind: rpc.ToKey, Key: e.key}, Req: &r.body,
		OwnerOnly: true, // a node taking over for the owner does not have the state
		Crashes:   &crashWatch{s, e, h.expires},
		For:       r.caller,
	}
	for k, v := range r.metadata {
		call.SetMetadata(k, v)
	}
	call.SetMetadata(headerKey, h.text())
	return call, nil
}

// outcomeOf returns the outcome of an attempt, given the error of its call. owner is the node that
// owned the key, if that node counts as crashed once it is no longer a member.
func (s *sender) outcomeOf(ctx context.Context, e *entry, call *rpc.Call, failed error, owner string) (o outcome) {
	if call.Peer != "" && !rpc.NotExecuted(failed) { // a handler answered
		o.handler = kindOf(call.Effect)
		s.warnOfPlain(e, o.handler, call.Peer)
	}
	if failed == nil {
		if p, ok := call.Reply.(*[]byte); ok && p != nil {
			o.reply = *p
		}
		return o
	}
	down := s.countDown(ctx, e) // count now, because this process may be the next to crash
	err := rpc.AsError(failed)
	if err.Code == rpc.FailedPrecondition && rpc.NotExecuted(err) { // this node has not started yet
		err = dispatch.MarkNotExecuted(rpc.Errorf(rpc.Unavailable, "%s", err.Message), true)
	}
	if !down && owner != "" && s.cfg.MaxCrashes >= 0 && call.Peer == "" && unanswered(err) {
		s.lostAt(e, owner)
	}
	o.err, o.undone = err, rpc.NotExecuted(err) || call.Effect.Undone()
	return o
}

// unanswered reports whether an attempt with this error may have been executed without any answer
// from the receiver.
func unanswered(err *rpc.Error) bool {
	switch err.Code {
	case rpc.Canceled, rpc.DeadlineExceeded, rpc.ResourceExhausted, rpc.Unavailable:
		return !rpc.NotExecuted(err)
	}
	return false
}

// warnOfPlain logs a warning about a plain handler, once for each method, because its calls may
// take effect more than once.
func (s *sender) warnOfPlain(e *entry, k handlerKind, peer string) {
	if k != plainHandler {
		return
	}
	s.mu.Lock()
	known := s.plain[e.method]
	s.plain[e.method] = true
	s.mu.Unlock()
	if !known {
		s.cfg.Logger.Warn().Str("method", e.method).Str("peer", peer).
			Msg("durable calls of this method meet a plain handler: each takes effect at least once, perhaps more often; see outbox.Handle and Box.Guard")
	}
}

// readCall reads the record of a call from the log.
func (s *sender) readCall(e *entry) (callRecord, error) {
	for {
		s.mu.Lock()
		pos := e.pos
		s.mu.Unlock()
		rec, err := s.log.Read(pos, nil)
		if err == nil {
			return decodeCall(rec.Kind, rec.Data)
		}
		s.mu.Lock()
		moved := e.pos != pos // by a checkpoint, which has deleted the old file
		s.mu.Unlock()
		if !moved {
			return callRecord{}, err
		}
	}
}
