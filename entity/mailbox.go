package entity

import (
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/rpc"
)

// retryAfter is how long a refused caller is told to wait.
const retryAfter = 100 * time.Millisecond

// waiting is a call in a mailbox.
//
// Invariant: turn is closed only after the call has left the mailbox. The call then has the entity,
// or was shed, or call is nil because the entity moves.
type waiting struct {
	turn chan struct{}
	call *Context
	next *waiting
	shed bool

	cost              *methodCost
	arrived, deadline time.Time
}

// enter waits for the turn of a call and sets its entity. leave completes the turn. queued may be
// nil.
func (p *population) enter(call *Context, key string, queued execution.Queued) error {
	at := call.at
	at.mu.Lock()
	e := at.all[key]
	if e == nil {
		if p.active.Load() >= int64(p.most) && !p.displaceLocked(at) {
			at.mu.Unlock()
			return p.refuse(key, rpc.Errorf(rpc.ResourceExhausted, "node %s has %d entities of %s, as many as it may", p.host.node.Name(), p.most, p.name))
		}
		e = &entity{key: strings.Clone(key)}
		p.addLocked(at, e)
		p.created.Add(1)
	}
	call.entity = e
	running := e.busy
	if running == nil {
		if e.busy = call; e.backlog != nil {
			e.backlog.running, e.backlog.started = e.backlog.costOf(call.about.Method), time.Now()
		}
		at.mu.Unlock()
		return nil
	}
	if int(e.waits) >= p.mailbox {
		at.mu.Unlock()
		return p.refuse(key, rpc.Errorf(rpc.ResourceExhausted, "%d calls wait for %s %.128q already", p.mailbox, p.name, key).After(retryAfter))
	}
	if e.backlog == nil {
		e.backlog = new(backlog)
	}
	now, deadline := time.Now(), deadlineOf(call)
	if e.backlog.work() > deadline.Sub(now) {
		e.backlog.shedAt = now
		at.mu.Unlock()
		return p.recordShed(key)
	}
	w := &waiting{turn: make(chan struct{}), call: call, cost: e.backlog.costOf(call.about.Method), arrived: now, deadline: deadline}
	e.pushLocked(w)
	at.mu.Unlock()
	if queued != nil {
		queued.Waiting()
	}
	return p.await(call, w, running)
}

// await blocks until a call leaves the mailbox, and returns nil if it has the entity. running is
// the turn that had the entity when the call arrived.
func (p *population) await(call *Context, w *waiting, running *Context) error {
	at, e := call.at, call.entity
	var graceOver <-chan time.Time
	grace, cycle := suspectCycle(call, running)
	if cycle != nil {
		graceOver = time.After(grace)
	}
	for {
		select {
		case <-w.turn:
		case <-call.Done():
		case <-graceOver:
		}
		err := call.Err()
		at.mu.Lock()
		hasTurn, moved, shed := e.busy == call, w.call == nil, w.shed
		inMailbox := !hasTurn && !moved && !shed
		if inMailbox && err == nil && e.busy != running { // the suspected turn has completed
			at.mu.Unlock()
			continue
		}
		expired := err != nil && !time.Now().Before(w.deadline)
		if inMailbox {
			if e.removeLocked(w); expired {
				e.backlog.shedAt = time.Now()
			}
		}
		at.mu.Unlock()
		switch {
		case moved:
			call.about.SetRefused()
			return p.errMoved(e.key)
		case err == nil && hasTurn:
			return nil
		case err == nil && shed:
			return p.recordShed(e.key)
		case err == nil:
			return cycle
		case hasTurn: // it came together with the error
			p.leave(at, e)
		}
		if expired {
			_ = p.recordShed(e.key)
		}
		return err
	}
}

// refuse counts and logs a call that exceeds a limit of the kind, and returns err.
func (p *population) refuse(key string, err *rpc.Error) error {
	p.overflows.Add(1)
	p.logOverload(key, err)
	return err
}

// recordShed counts and logs a call that gets no turn before its deadline, and returns its error.
func (p *population) recordShed(key string) error {
	err := rpc.Errorf(rpc.ResourceExhausted, "%s %.128q is overloaded: the call would not complete before its deadline", p.name, key).After(retryAfter)
	p.shed.Add(1)
	p.logOverload(key, err)
	return err
}

func (p *population) logOverload(key string, err *rpc.Error) {
	p.log.Warn().Str("kind", p.name).Str("key", key[:min(len(key), 128)]).Str("reason", err.Message).Msg("an overloaded entity refused a call")
}

func (p *population) errMoved(key string) error {
	return rpc.Errorf(rpc.Unavailable, "%s %.128q has moved while the call waited", p.name, key)
}

// leave completes the turn of a call. The entity goes to the next call that is not shed.
func (p *population) leave(at *part, e *entity) {
	at.mu.Lock()
	defer at.mu.Unlock()
	if e.backlog != nil && e.nextTurnLocked() {
		return
	}
	e.busy, e.used = nil, p.now()
	if e.state == nil && e.raw == nil && e.timers == nil {
		p.removeLocked(at, e)
	}
}

// nextTurnLocked starts the turn of the next call in the mailbox, and reports whether there is one.
func (e *entity) nextTurnLocked() bool {
	b, now := e.backlog, time.Now()
	if b.running != nil {
		b.running.observe(now.Sub(b.started))
	}
	for w := e.first; w != nil; w = e.first {
		w.shed = b.sheds(w, e.last, now)
		e.removeLocked(w)
		close(w.turn)
		if !w.shed {
			e.busy, b.running, b.started = w.call, w.cost, now
			return true
		}
		b.shedAt = now
	}
	if now.Sub(b.shedAt) > overloadMemory {
		e.backlog = nil
	}
	return false
}

func (e *entity) pushLocked(w *waiting) {
	if e.last == nil {
		e.first = w
	} else {
		e.last.next = w
	}
	e.last = w
	e.waits++
	w.cost.waiting++
}

// removeLocked takes a call out of the mailbox.
func (e *entity) removeLocked(w *waiting) {
	var before *waiting
	for at := e.first; at != nil; before, at = at, at.next {
		if at != w {
			continue
		}
		if before == nil {
			e.first = w.next
		} else {
			before.next = w.next
		}
		if e.last == w {
			e.last = before
		}
		e.waits--
		w.cost.waiting--
		return
	}
}
