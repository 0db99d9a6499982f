package entity

import (
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/rpc"
)

// retryAfter is the delay that an overloaded entity asks callers to wait before a retry.
const retryAfter = 100 * time.Millisecond

// waiter is a call queued in a mailbox.
//
// Invariant: ready is closed only after the waiter has left the mailbox. Then either the call holds
// the entity, or shed is set, or call is nil because the entity is being handed off.
type waiter struct {
	ready     chan struct{}
	call      *Context
	next      *waiter
	shed      bool
	inMailbox bool

	cost              *methodCost
	arrived, deadline time.Time
}

// acquire blocks until the call has exclusive access to its entity, creating the entity if
// necessary. On success, release must follow. If the call has to wait, acquire tells queued, which
// may be nil.
func (r *registry) acquire(call *Context, key string, queued rpcstate.Queued) error {
	sh := call.sh
	sh.mu.Lock()
	e := sh.all[key]
	if e == nil {
		if r.active.Load() >= int64(r.maxEntities) && !r.evictOneLocked(sh) {
			sh.mu.Unlock()
			return r.reject(key, rpc.Errorf(rpc.ResourceExhausted, "node %s has reached its limit of %d entities of %s", r.host.node.Name(), r.maxEntities, r.name))
		}
		e = &entity{key: strings.Clone(key)}
		if r.durable {
			e.durable = &durableState{registry: r, sh: sh, entity: e}
		}
		r.addLocked(sh, e)
		r.created.Add(1)
	}
	if e.durable != nil && e.durable.Len() > r.mailbox {
		sh.mu.Unlock()
		return r.reject(key, rpc.Errorf(rpc.ResourceExhausted, "%d calls of %s %.128q wait for the store already", r.mailbox, r.name, key).After(retryAfter))
	}
	call.entity = e
	running := e.holder
	if running == nil {
		if e.holder = call; e.backlog != nil {
			e.backlog.running, e.backlog.started = e.backlog.costOf(call.info.Method), time.Now()
		}
		sh.mu.Unlock()
		return nil
	}
	if int(e.queued) >= r.mailbox {
		sh.mu.Unlock()
		return r.reject(key, rpc.Errorf(rpc.ResourceExhausted, "%d calls wait for %s %.128q already", r.mailbox, r.name, key).After(retryAfter))
	}
	if e.backlog == nil {
		e.backlog = new(backlog)
	}
	w := e.newWaiter(call)
	if e.backlog.work() > w.deadline.Sub(w.arrived) {
		e.backlog.shedAt = w.arrived
		sh.mu.Unlock()
		return r.recordShed(key)
	}
	e.pushLocked(w)
	sh.mu.Unlock()
	if queued != nil {
		queued.Waiting()
	}
	return r.await(call, w, running)
}

// newWaiter returns a mailbox entry for a call. The entity must have a backlog.
func (e *entity) newWaiter(call *Context) *waiter {
	return &waiter{ready: make(chan struct{}), call: call, cost: e.backlog.costOf(call.info.Method), arrived: time.Now(), deadline: deadlineOf(call)}
}

// await blocks until a call leaves the mailbox, and returns nil if it has acquired the entity.
// running is the call that held the entity when this one arrived, or nil.
func (r *registry) await(call *Context, w *waiter, running *Context) error {
	sh, e := call.sh, call.entity
	var graceOver <-chan time.Time
	grace, cycle := suspectCycle(call, running)
	if cycle != nil {
		graceOver = time.After(grace)
	}
	for {
		select {
		case <-w.ready:
		case <-call.Done():
		case <-graceOver:
		}
		err := call.Err()
		sh.mu.Lock()
		acquired, handedOff, shed := e.holder == call, w.call == nil, w.shed
		inMailbox := !acquired && !handedOff && !shed
		if inMailbox && err == nil && e.holder != running { // the suspected call completed, so there is no deadlock
			sh.mu.Unlock()
			continue
		}
		expired := err != nil && !time.Now().Before(w.deadline)
		if inMailbox {
			if e.removeLocked(w); expired {
				e.backlog.shedAt = time.Now()
			}
		}
		sh.mu.Unlock()
		switch {
		case handedOff:
			call.info.SetRefused()
			return r.errMoved(e.key)
		case err == nil && acquired:
			return nil
		case err == nil && shed:
			return r.recordShed(e.key)
		case err == nil:
			return cycle
		case acquired: // acquired and canceled at the same time
			r.release(sh, e)
		}
		if expired {
			_ = r.recordShed(e.key)
		}
		return err
	}
}

// reject counts and logs a call that exceeds a limit of the kind, and returns err.
func (r *registry) reject(key string, err *rpc.Error) error {
	r.rejected.Add(1)
	r.logOverload(key, err)
	return err
}

// recordShed counts and logs a call that cannot run before its deadline, and returns its error.
func (r *registry) recordShed(key string) error {
	err := rpc.Errorf(rpc.ResourceExhausted, "%s %.128q is overloaded: the call would not complete before its deadline", r.name, key).After(retryAfter)
	r.shed.Add(1)
	r.logOverload(key, err)
	return err
}

func (r *registry) logOverload(key string, err *rpc.Error) {
	r.log.Warn().Str("kind", r.name).Str("key", key[:min(len(key), 128)]).Str("reason", err.Message).Msg("overloaded entity rejected a call")
}

func (r *registry) errMoved(key string) error {
	return rpc.Errorf(rpc.Unavailable, "%s %.128q has moved while the call waited", r.name, key)
}

// release passes the entity to the next queued call, or marks it idle. It removes an idle entity
// that has neither state nor timers.
func (r *registry) release(sh *shard, e *entity) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	r.releaseLocked(sh, e)
}

func (r *registry) releaseLocked(sh *shard, e *entity) {
	if e.backlog != nil && e.wakeNextLocked() {
		return
	}
	e.holder, e.lastUsed = nil, r.now()
	if e.durable == nil && e.state == nil && e.raw == nil && e.timers == nil || e.durable != nil && e.durable.isEmpty() {
		r.removeLocked(sh, e)
	}
}

// wakeNextLocked passes the entity to the first queued call that is not shed, and reports whether
// there is one.
func (e *entity) wakeNextLocked() bool {
	b, now := e.backlog, time.Now()
	if b.running != nil {
		b.running.observe(now.Sub(b.started))
		b.running = nil
	}
	for w := e.first; w != nil; w = e.first {
		w.shed = b.shouldShed(w, e.last, now)
		e.removeLocked(w)
		close(w.ready)
		if !w.shed {
			e.holder, b.running, b.started = w.call, w.cost, now
			return true
		}
		b.shedAt = now
	}
	if now.Sub(b.shedAt) > overloadMemory {
		e.backlog = nil
	}
	return false
}

func (e *entity) pushLocked(w *waiter) {
	if e.last == nil {
		e.first = w
	} else {
		e.last.next = w
	}
	e.last, w.inMailbox = w, true
	e.queued++
	w.cost.waiting++
}

func (e *entity) pushFrontLocked(w *waiter) {
	if e.first == nil {
		e.last = w
	}
	e.first, w.next, w.inMailbox = w, e.first, true
	e.queued++
	w.cost.waiting++
}

func (e *entity) removeLocked(w *waiter) {
	var before *waiter
	for cur := e.first; cur != nil; before, cur = cur, cur.next {
		if cur != w {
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
		w.inMailbox = false
		e.queued--
		w.cost.waiting--
		return
	}
}
