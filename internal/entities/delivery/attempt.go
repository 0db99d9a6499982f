package delivery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/call/calltrace"
	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/messages"
	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/internal/entities/queuerpc"
	"github.com/meshnode/meshnode/internal/entities/schedule"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

const (
	// attemptTimeout is the deadline of the call that delivers a message, unless its method
	// declares a longer one.
	attemptTimeout = 30 * time.Second
	// earlyTolerance covers the lag of the node's estimate of store time.
	earlyTolerance = 500 * time.Millisecond
	// maxCrashes is the number of crashes at which a suspect (see attempt) becomes a dead letter.
	maxCrashes = 3
	// turnTimeout is how long a suspect waits for the turn before it is postponed.
	turnTimeout = 10 * time.Second
	// firstTurn is how long a suspect holds the turn in its first delivery. Any crash creates many
	// such suspects, and slow ones must not delay the rest.
	firstTurn = 100 * time.Millisecond
)

// attempt is one delivery of a claimed message.
//
// A message is a suspect if it was still Claimed when this node claimed it: the process that
// delivered or executed it has exited. Suspects run one at a time in the cluster, and their Crashes
// is incremented before they run, because a crashed process cannot record it.
//
// Invariant: at most one update of the message is in flight, so that none overtakes another.
type attempt struct {
	*dispatcher
	call    context.Context // dispatcher.calls, or a child of it
	message store.Message
	upSince time.Time // see failure.upSince

	crashes int // the stored Crashes, including this attempt's
	loss    calltrace.Loss
	batchPlace
}

func (a *attempt) run(congested bool) {
	m := &a.message
	a.crashes = m.Crashes
	header, err := headerOf(m)
	switch {
	case err != nil:
		a.record(a.deadLetter(rpc.Internal, "malformed header: "+err.Error()), outcomeDead)
	case m.Crashes >= maxCrashes:
		text := fmt.Sprintf("a process exited during each of %d deliveries; the call may crash its server", m.Crashes)
		a.record(a.deadLetter(rpc.Internal, text), outcomePoison)
	case header.At != 0 && a.store.Wall().Add(earlyTolerance).UnixMicro() < header.At: // Retime has yet to move it
		a.postpone(time.UnixMicro(header.At).Sub(a.store.Wall()))
	case congested:
		a.postpone(backoff(m, minBackoff, m.Attempts))
	case m.Claimed:
		a.deliverSuspect(header)
	case m.Ordered:
		a.deliverOrdered(header)
		return
	default:
		a.deliver(header)
	}
	if m.Ordered {
		signal(a.unblocked)
	}
}

func (a *attempt) deliverSuspect(header *Header) {
	var release func()
	var err error
	a.withLease(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, turnTimeout)
		defer cancel()
		release, err = takeTurn(ctx, a.node)
	})
	switch {
	case err == nil:
		release = sync.OnceFunc(release)
		defer release()
	case isPermanent(rpc.AsError(err)) && !errors.Is(err, rpc.NotFound): // an interceptor rejects the stream; run without the turn
		release = func() {}
	default:
		a.postpone(min(backoff(&a.message, minBackoff, a.message.Attempts), lease))
		return
	}
	limit := attemptTimeout + lease // a node that has lost its store must not keep the turn
	if a.crashes++; a.crashes == 1 {
		limit = firstTurn
	}
	defer time.AfterFunc(limit, release).Stop()
	if a.commit(a.renewal()) == nil {
		a.deliver(header)
	}
}

// deliver calls the target and records the outcome.
func (a *attempt) deliver(header *Header) {
	m := &a.message
	spec, err := dispatch.Untyped(m.Method)
	if err != nil {
		a.record(a.deadLetter(rpc.InvalidArgument, rpc.AsError(err).Message), outcomeDead)
		return
	}
	receipt := queuerpc.Receipt{ID: m.ID, Seq: m.Seq, Timer: m.Timer, Due: m.Due, Retention: header.Retention, Schedule: header.Schedule, Nonce: header.Nonce, At: header.wallTime(m)}
	receipt.Batch, receipt.Index, receipt.More, receipt.ReplyTo = a.batch, int32(a.index), a.next != nil, header.ReplyTo
	policy, known := a.policies.of(a.calls, m.Method, m.Target.Key)
	call := &rpc.Call{
		Spec: spec, Dest: rpc.Dest{Kind: rpc.ToKey, Key: m.Target.Key}, Req: &m.Body, Timeout: max(policy.Timeout, attemptTimeout),
		Metadata: maps.Clone(header.Metadata), For: header.Caller,
	}
	outbound.ReportLoss(call, &a.loss)
	call.SetMetadata(messages.ReceiptKey, receipt.Encode())
	if a.previous != nil {
		call.Timeout += queuerpc.BatchWait
	}
	lateness, bystander := max(a.store.Now().Sub(m.Due), 0), false
	a.withLease(func(ctx context.Context) {
		err = dispatch.IsolatedCaller{Caller: a.node}.Invoke(ctx, call)
		bystander = a.settle(call, err)
	})
	if bystander {
		m.Claimed = a.loss.Exited.Load() // any message of the batch may have caused a crash
		a.postpone(0)
		return
	}
	if m.Attempts == 1 {
		a.stats.lateness.Observe(lateness)
	}
	if err != nil {
		answered := call.Peer != "" && !rpc.NotExecuted(err)
		ran := answered || errors.Is(err, rpc.DeadlineExceeded) && outbound.Reached(call) && !a.loss.Disconnected.Load()
		a.fail(&failure{message: m, header: header, policy: policy, err: rpc.AsError(err), ran: ran && known, now: a.store.Now(), upSince: a.upSince}, answered)
		return
	}
	if outbound.Consumed(call) {
		a.stats.outcomes[outcomeDelivered].Add(1)
		return
	}
	var reply []byte
	if p, ok := call.Reply.(*[]byte); ok && p != nil {
		reply = *p
	}
	a.record(receipt.Complete(m.Target, reply), outcomeDelivered, successOutcome(m, header, reply)...)
}

// fail records a failed call. answered means that its error comes from the handler.
func (a *attempt) fail(f *failure, answered bool) {
	m := &a.message
	if a.calls.Err() != nil { // this node is leaving
		a.postpone(0)
		return
	}
	u := f.update()
	if a.loss.Exited.Load() {
		u.Claimed, u.Crashes = true, a.crashes
	} else if !answered { // the attempt neither clears a suspect nor counts against it
		u.Claimed, u.Crashes = m.Claimed, m.Crashes
	}
	if u.To == store.Dead {
		a.record(u, outcomeDead)
	} else {
		a.record(u, outcomeFailed)
	}
}

// postpone releases the claim, and restores the progress from before it.
func (a *attempt) postpone(delay time.Duration) { a.record(a.pending(delay), outcomePostponed) }

func (a *attempt) pending(delay time.Duration) store.Update {
	m := &a.message
	return store.Update{Target: m.Target, ID: m.ID, Seq: m.Seq, From: store.Pending, To: store.Pending, Delay: delay, Progress: m.Progress}
}

func (a *attempt) renewal() store.Update {
	u := a.pending(lease)
	u.Claimed, u.Crashes = true, a.crashes
	return u
}

func (a *attempt) deadLetter(code rpc.Code, text string) store.Update {
	u := a.pending(0)
	u.To, u.Progress = store.Dead, store.Progress{Crashes: a.crashes, Code: uint64(code), Error: text}
	return u
}

// withLease runs f, and renews the lease until f returns. It cancels f's context if the message
// is no longer pending.
func (a *attempt) withLease(f func(context.Context)) {
	ctx, cancel := context.WithCancel(a.call)
	defer cancel()
	defer pause.Every(lease/3, func() {
		outcome, _ := a.store.Commit(a.ctx, store.Txn{Updates: []store.Update{a.renewal()}})
		if errors.Is(outcome.Err, store.ErrConflict) {
			cancel()
		}
	})()
	f(ctx)
}

// nextTick returns the message that replaces a periodic timer whose tick is given up, or nil.
func (a *attempt) nextTick() []store.Message {
	m := a.message
	header, err := headerOf(&m)
	if err != nil || header.Schedule == "" {
		return nil
	}
	if schedule.IsCron(header.Schedule) {
		var at time.Time
		at, err = schedule.Next(header.Schedule, header.wallTime(&m), a.store.Wall())
		m.Due, header.At = DueAt(at, a.store.Offset()), at.UnixMicro()
	} else {
		m.Due, err = schedule.Next(header.Schedule, m.Due, a.store.Now())
	}
	if err != nil {
		return nil
	}
	m.Header = header.Encode()
	return []store.Message{m}
}

func (a *attempt) commit(u store.Update, send ...store.Message) error {
	return a.commitTxn(store.Txn{Updates: []store.Update{u}, Send: send})
}

// commitTxn retries while the store fails. The attempt keeps its slot meanwhile.
func (a *attempt) commitTxn(txn store.Txn) error {
	for {
		outcome, err := a.store.Commit(a.ctx, txn)
		if err == nil {
			return outcome.Err
		}
		if !pause.For(a.ctx, idlePoll/2) {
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
		u, result = a.deadLetter(rpc.ResourceExhausted, "the handler has run, but its reply is too large to store"), outcomeDead
		err = a.commit(u)
	} else if errors.Is(err, store.ErrFull) && next != nil { // an expired claim would count as a crash
		a.postpone(lease)
	}
	if err != nil {
		return
	}
	a.stats.outcomes[result].Add(1)
	text, _, _ := cutMarks(u.Error)
	m, cause := &a.message, &rpc.Error{Code: rpc.Code(u.Code), Message: text}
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
