package delivery

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/message"
	"github.com/meshnode/meshnode/entity/internal/kernel/schedule"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/rpc"
)

// renewInterval lets a lease survive one renewal that is lost.
const renewInterval = lease / 3

// pending returns the update that releases the claim, and restores the progress from before it.
func (a *attempt) pending(delay time.Duration) store.Update {
	m := &a.message
	return store.Update{Target: m.Target, ID: m.ID, Seq: m.Seq, From: store.Pending, To: store.Pending, Delay: delay, Progress: m.Progress}
}

func (a *attempt) renewal() store.Update {
	u := a.pending(lease)
	u.Claimed = true
	u.Crashes = int(a.suspicion)
	return u
}

func (a *attempt) deadLetter(code rpc.Code, text string) store.Update {
	u := a.pending(0)
	u.To = store.Dead
	u.Progress = message.Failed(code, text)
	u.Crashes = int(a.suspicion)
	return u
}

// postpone returns the message to the store without a failure.
func (a *attempt) postpone(delay time.Duration) { a.record(a.pending(delay), outcomePostponed) }

// postponeUnsent is postpone for a claimed message that no handler has seen. Its claim does not count as an attempt.
func (a *attempt) postponeUnsent(delay time.Duration) {
	u := a.pending(delay)
	u.Unattempted = true
	a.record(u, outcomePostponed)
}

// withLease runs f, and renews the lease until f returns. f's context derives from parent, and is canceled if
// the message is no longer pending.
func (a *attempt) withLease(parent context.Context, f func(context.Context)) {
	ctx, cancel := context.WithCancel(parent)
	defer cancel()
	returned := make(chan struct{})
	var renewals sync.WaitGroup
	renewals.Add(1)
	first := time.AfterFunc(time.Until(a.renewAt), func() {
		defer renewals.Done()
		a.renewUntil(returned, cancel)
	})
	f(ctx)
	if !first.Stop() {
		close(returned)
		renewals.Wait()
	}
}

// renewUntil renews the lease now, and then regularly until done is closed. It calls gone if the message is
// no longer pending.
func (a *attempt) renewUntil(done <-chan struct{}, gone func()) {
	for {
		a.renewAt = time.Now().Add(renewInterval)
		outcome, _ := a.store.Commit(a.ctx, store.Txn{Updates: []store.Update{a.renewal()}})
		if errors.Is(outcome.Err, store.ErrConflict) {
			gone()
		}
		select {
		case <-done:
			return
		case <-time.After(time.Until(a.renewAt)):
		}
	}
}

// nextTick returns the message that replaces a periodic timer whose tick is given up, or nil.
func (a *attempt) nextTick() []store.Message {
	m := a.message
	header, err := message.HeaderOf(&m)
	if err != nil || header.Schedule == "" {
		return nil
	}
	if schedule.IsCron(header.Schedule) {
		next := schedule.Schedule{At: header.WallTime(&m), Periodic: header.Schedule, FollowsConfirmedWall: !header.Unconfirmed}
		err = next.Advance(a.store)
		m.Due = header.SetWallTime(next, a.store)
	} else {
		m.Due, err = schedule.Next(header.Schedule, m.Due, a.store.Now())
	}
	if err != nil {
		return nil
	}
	header.Nonce = nil // Each tick needs its own call id.
	m.Header = header.Encode()
	return []store.Message{m}
}

func (a *attempt) commit(u store.Update, send ...store.Message) error {
	return a.commitTxn(store.Txn{Updates: []store.Update{u}, Send: send})
}

// commitTxn retries while the store fails. The attempt keeps its ticket meanwhile.
func (a *attempt) commitTxn(txn store.Txn) error {
	for {
		outcome, err := a.store.Commit(a.ctx, txn)
		if err == nil {
			return outcome.Err
		}
		if !pause.Sleep(a.ctx, idlePoll/2) {
			return err
		}
	}
}

// record commits the outcome of the attempt, with the messages in next. A conflict means that the message was
// completed, canceled or replaced meanwhile.
func (a *attempt) record(u store.Update, result attemptResult, next ...store.Message) {
	if u.To == store.Dead {
		if next = replaceDeadLetter(&a.message, &u); next != nil {
			result = outcomeReported
		}
	}
	if u.To == store.Dead && result != outcomePoison { // its next tick could crash the next process
		if next = a.nextTick(); next != nil {
			result = outcomeSkipped
		}
	}
	err := a.commit(u, next...)
	if errors.Is(err, store.ErrTooLarge) { // never with an Outcome, which ReplyTo.Limit bounds
		u = a.deadLetter(rpc.ResourceExhausted, "the handler has run, but its reply is too large to store")
		result = outcomeDead
		err = a.commit(u)
	} else if errors.Is(err, store.ErrFull) && next != nil { // an expired claim would count as a crash
		a.postpone(lease)
	}
	if err == nil {
		a.stats.outcomes[result].Add(1)
		a.logOutcome(&u, result)
	}
}

func (a *attempt) logOutcome(u *store.Update, result attemptResult) {
	m := &a.message
	cause := message.FailureOf(u.Progress).RPCError()
	switch {
	case result == outcomeSkipped:
		a.deadLog.Error().Err(cause).Str("timer", m.Timer).Str("method", m.Method).Str("key", m.Target.Key).
			Msg("gave up a tick of a periodic timer; it goes on with the next")
	case result == outcomeReported:
		a.log.Warn().Err(cause).Str("id", m.ID).Str("method", m.Method).Str("key", m.Target.Key).
			Msg("gave up a message; its sender gets the error")
	case u.To == store.Dead:
		a.deadLog.Error().Err(cause).Str("id", m.ID).Str("method", m.Method).Str("key", m.Target.Key).
			Msg("message or timer became a dead letter")
	case result == outcomeFailed:
		a.log.Warn().Err(cause).Str("id", m.ID).Str("method", m.Method).Str("key", m.Target.Key).Dur("retry_ms", u.Delay).
			Msg("failed to deliver a message or timer")
	}
}
