package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/entities/runtime"
	"github.com/meshnode/meshnode/internal/entities/schedule"
	wf "github.com/meshnode/meshnode/internal/entities/workflowrpc"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// turnTimeout limits Instance.Advance. It may fail maxFaults times in a row, because its process may have been frozen.
	turnTimeout, maxFaults = 10 * time.Second, 3
	// maxLosses is how often in a row an instance may be lost before its run is postponed. That takes about 10 s.
	maxLosses = 16
	// maxQueued is the number of a workflow's queued steps from which further runs wait in the store, not in memory.
	maxQueued = 2000
	// An idle execution stays this many milliseconds for each entry that a replay would cost, up to maxLinger.
	lingerPerEntry, maxLinger = 100, 30_000
	// renewInterval, in milliseconds, is shorter than checkInterval.
	renewInterval = 2000
	// The backoff of a postponed run, in milliseconds.
	firstPostponement, maxPostponement = 2000, 5 * 60_000
	// dueAtOnce is a store time that has always passed.
	dueAtOnce = 1
	// The sizes of batches.
	maxEventsPerTurn, maxChangesPerCommit = 500, 2000
	// The values of the parameter query of access.
	readOnly, readWrite = true, false
)

// execution drives the machine of one run, until the run ends, waits for long, or moves.
//
// Invariant: a step starts only while the machine has no uncommitted change. The function itself runs ahead of the
// commit, so that a result and the operations that follow from it share one.
type execution struct {
	w       *Workflow
	key, id string
	owner   string // of the key when it began; a fallback owner executes too
	trace   map[string]string
	journal []wf.Entry // saves a new run from reading it
	ctx     context.Context
	stop    context.CancelFunc
	wake    chan struct{}

	// Only the goroutine of run uses these.
	m              *machine
	instance       Instance // nil unless it has all the events that m has given out
	inbox          []item
	seen           int64 // the latest item.Seq that was read
	commits        int
	lastCommit     int64 // in store time
	renewAt        int64 // the store time of the next renewal
	faults, losses int
	discarded      map[wf.Op]bool // the steps whose first result an injected fault has discarded
	replayedAt     int            // the length of the journal at the latest load
	halt           *release       // why it must end as soon as no step runs

	mu       sync.Mutex
	received int64              // the latest item.Seq that it has heard of
	attempts map[wf.Op]*attempt // only the goroutine of run writes it
}

// release is the end of an execution before that of its run.
type release struct {
	status, detail string
	due            int64 // when the run resumes; 0: not by itself
	postpone       bool  // it resumes after a backoff
	idle           bool  // it does not apply if the inbox has grown
}

func (x *execution) run() {
	defer x.close()
	x.renewAt = x.w.now().store + renewInterval
	x.m = new(machine)
	for x.ctx.Err() == nil {
		changed := x.w.node.Changed()
		if x.halt == nil && x.hasMoved() {
			x.halt = &release{status: wf.Waiting, detail: "its next owner", due: dueAtOnce}
		}
		now := x.w.now()
		x.collectAttempts(now)
		if x.instance == nil && x.halt == nil && len(x.m.changes) == 0 {
			x.load()
		}
		x.decide(now)
		until, rel := x.plan(now)
		x.commit(rel)
		if x.m.over {
			x.dropInstance()
		}
		x.renew()
		x.updateAttempts(now)
		if x.instance == nil && x.halt == nil {
			until = x.w.now().store + min(int64(1)<<x.losses-1, 1000)
		} else if rel != nil { // the inbox has grown, or the execution has ended
			continue
		}
		select {
		case <-x.wake:
		case <-changed:
		case <-time.After(time.Duration(min(until, x.renewAt)-x.w.now().store) * time.Millisecond):
		case <-x.ctx.Done():
		}
	}
}

// renew keeps the run's timer from firing, so that two nodes which reach the store but not each other do not take the
// run from each other. It also ends an execution that was replaced, or whose run was deleted.
func (x *execution) renew() {
	if x.w.now().store >= x.renewAt {
		x.access(readWrite, func(t *txn) { t.setTimer(schedule.After(checkInterval)) })
		x.renewAt = x.w.now().store + renewInterval
	}
}

// hasMoved reports whether the run should continue on another node.
func (x *execution) hasMoved() bool {
	owner := x.w.ownerOf(x.key)
	return x.w.draining.Load() || owner != x.w.node.Name() && (owner != x.owner || owner == "")
}

func (x *execution) close() {
	x.dropInstance()
	x.w.mu.Lock()
	defer x.w.mu.Unlock()
	delete(x.w.executions, x.id)
	delete(x.w.active, x.key)
}

func (x *execution) dropInstance() {
	if x.instance != nil {
		x.instance.Close()
		x.instance = nil
	}
}

// lose drops an instance that has failed with err.
func (x *execution) lose(err error) {
	x.dropInstance()
	x.losses++
	if x.losses >= maxLosses {
		x.halt = &release{status: wf.Waiting, detail: err.Error(), postpone: true}
	}
	if !errors.Is(err, ErrLost) {
		x.faults++
		if x.faults >= maxFaults {
			x.halt = &release{status: wf.Paused, detail: "the function blocks or crashes outside its steps: " + err.Error()}
		}
	}
}

// noteReceived wakes the execution if its inbox has grown to this item. It returns the latest one.
func (x *execution) noteReceived(seq int64) int64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	if seq > x.received {
		x.received = seq
		pause.Wake(x.wake)
	}
	return x.received
}

// access runs fn on the run's entity until that succeeds, and returns false if the execution has ended instead. It
// bypasses routing, so that a node that leaves can record its last steps even if no other node is there.
func (x *execution) access(query bool, fn func(*txn)) bool {
	for delay := 10 * time.Millisecond; x.ctx.Err() == nil; delay = min(2*delay, time.Second) {
		t := &txn{w: x.w}
		ctx, cancel := context.WithTimeout(x.ctx, turnTimeout)
		err := x.w.kind.Local(ctx, x.key, query, func(r *runtime.Run) error {
			if err := t.begin(r); err != nil || t.Execution != x.id {
				return err
			}
			fn(t)
			if query {
				return t.err
			}
			return t.save()
		})
		cancel()
		if err == nil {
			x.w.announce(t)
			if t.Execution != x.id {
				x.stop()
			}
			x.noteReceived(t.Received)
			break
		} else if isPermanent(rpc.AsError(err)) && x.ctx.Err() == nil {
			x.abort(err)
		}
		pause.For(x.ctx, delay)
	}
	return x.ctx.Err() == nil
}

// isPermanent includes the errors of size limits.
func isPermanent(e *rpc.Error) bool {
	return wf.FailureOf(e).Permanent() || e.Code == rpc.ResourceExhausted && e.RetryAfter == rpc.NeverRetry
}

// abort pauses a run whose journal cannot be read or written. If even that fails, its timer takes over.
func (x *execution) abort(err error) {
	const problem = "its journal cannot be read or written: "
	if detail := problem + rpc.AsError(err).Message; x.halt == nil || !strings.HasPrefix(x.halt.detail, problem) {
		x.halt = &release{status: wf.Paused, detail: detail}
		x.access(readWrite, x.halt.apply)
	}
	x.stop()
}

// load replays the journal to a new instance.
func (x *execution) load() {
	journal := x.journal
	x.journal = nil
	if journal == nil {
		x.w.replays.Add(1)
		memory := replayMemory{w: x.w}
		defer memory.release()
		if journal = x.readJournal(&memory); journal == nil {
			return
		}
	}
	m, patches := replay(journal)
	x.replayedAt = m.entries
	x.instance = x.w.cfg.Load().Open(x.key)
	if x.advance(m, Turn{Seed: m.seed, Patches: patches}) {
		x.m = m // until now, the old one has taken the outcomes of running steps
	}
}

// advance passes the events of m to the function, and its reaction to m. It reports whether both have succeeded.
func (x *execution) advance(m *machine, turn Turn) bool {
	var all Progress
	for events := m.events; len(events) > 0; events, turn = events[len(turn.Events):], (Turn{}) {
		turn.Events = events[:batchLength(events, func(e Event) int { return max(sizeOf(e.Value, e.Error), maxValue/maxEventsPerTurn) })]
		p, err := x.takeTurn(&turn)
		if err != nil {
			x.lose(err)
			return false
		}
		all = Progress{
			Consumed: all.Consumed + min(max(p.Consumed, 0), len(turn.Events)),
			Commands: append(all.Commands, p.Commands...),
			Patches:  append(all.Patches, p.Patches...),
			End:      cmp.Or(all.End, p.End),
		}
		if p.Consumed < len(turn.Events) {
			break
		}
	}
	if err := m.advanced(x.w.now(), &all); err != nil {
		x.dropInstance()
		x.halt = cmp.Or(x.halt, &release{status: wf.Paused, detail: err.Error(), postpone: true}) // a deploy may fix it
		return false
	}
	return true
}

// takeTurn passes one turn to the function. The time for which its process is busy with other work does not count.
func (x *execution) takeTurn(turn *Turn) (*Progress, error) {
	for {
		ctx, cancel := context.WithTimeout(x.ctx, turnTimeout)
		p, err := x.instance.Advance(ctx, turn)
		cancel()
		if err != ErrBusy || x.ctx.Err() != nil {
			return p, err
		}
	}
}

// batchLength returns how many of the first elements make about maxValue bytes.
func batchLength[T any](all []T, size func(T) int) (n int) {
	for sum := 0; n < len(all) && sum < maxValue; n++ {
		sum += size(all[n])
	}
	return n
}

// decide lets the function react to all that has happened by now.
func (x *execution) decide(now instant) {
	// Before a timeout, read the inbox in any case: another node may have accepted the signal.
	due, _, expectsItem := x.m.waits(now)
	mayTimeOut := expectsItem && due != 0 && due <= now.store
	if x.instance != nil && (x.noteReceived(0) > x.seen || mayTimeOut) {
		x.readInbox()
	}
	for x.instance != nil && !x.m.over && x.ctx.Err() == nil {
		if len(x.m.events) > 0 && x.forcesReplay() {
			x.dropInstance()
			return
		} else if len(x.m.events) > 0 {
			x.advance(x.m, Turn{})
			continue
		}
		before := len(x.m.changes)
		x.inbox = x.m.resolve(now, x.inbox)
		if len(x.m.changes) == before {
			x.m.beginWaits(x.w.now())
			return
		}
	}
}

func (x *execution) readInbox() {
	x.mu.Lock()
	x.received = x.seen // a probe may name an item before its commit, and the next one must wake the execution again
	x.mu.Unlock()
	var page []item
	var next string
	var received int64
	for x.access(readOnly, func(t *txn) {
		page, next = readPage[item](t, inboxMap, inboxKey(x.seen))
		received = t.Received
	}) {
		x.inbox = append(x.inbox, page...)
		if next == "" {
			x.seen = received
			return
		}
		x.seen = page[len(page)-1].Seq
	}
}

// plan returns until when the execution may wait, or else how it ends.
func (x *execution) plan(now instant) (until int64, _ *release) {
	if len(x.m.changes) > 0 {
		x.lastCommit = now.store
	}
	due, stepDue, expectsItem := x.m.waits(now)
	lingerUntil := x.lastCommit + min(int64(x.m.entries)*lingerPerEntry, maxLinger)
	switch {
	case x.halt != nil && (x.m.over || len(x.attempts) == 0):
		return 0, x.halt
	case x.m.over || x.instance == nil:
		return now.store + maxLinger, nil
	case stepDue && len(x.attempts) == 0 && x.w.queued.Load() >= maxQueued:
		return 0, &release{status: wf.Waiting, detail: fmt.Sprintf("%s, behind %d queued steps", x.m.describe(), maxQueued), due: due, postpone: true, idle: true}
	case stepDue || due != 0 && due <= lingerUntil:
		return min(cmp.Or(due, now.store+maxLinger), now.store+maxLinger), nil
	case expectsItem && now.store < lingerUntil:
		return lingerUntil, nil
	}
	return 0, &release{status: wf.Waiting, detail: x.m.describe(), due: due, idle: true}
}

// commit stores the machine's changes, and with the last of them rel, which may be nil.
func (x *execution) commit(rel *release) {
	for more := len(x.m.changes) > 0 || rel != nil; more; {
		changes := x.m.changes
		n := batchLength(changes, func(c change) int { return max(sizeOf(c.Value, c.Error), maxValue/maxChangesPerCommit) })
		for n < len(changes) && changes[n].item != 0 && changes[n].item == changes[n-1].item { // of one cancellation
			n++
		}
		x.commits, x.m.changes = x.commits+1, changes[n:]
		if n > 0 {
			x.faults, x.losses = 0, 0
		}
		more = x.access(readWrite, func(t *txn) {
			if t.Commits == x.commits { // only its acknowledgment was lost
				return
			} else if t.Commits != x.commits-1 { // appending would leave a gap in the journal
				(&release{status: wf.Waiting, detail: "a replay, because the store has lost commits", due: dueAtOnce}).apply(t)
				return
			}
			t.Commits, t.Lost, t.Faults = x.commits, 0, x.faults
			for _, c := range changes[:n] {
				t.apply(c)
			}
			if rel != nil && n == len(changes) && !t.Ended() && (!rel.idle || t.Received == x.seen) {
				rel.apply(t)
			}
		}) && n < len(changes)
	}
}

func (r *release) apply(t *txn) {
	t.release(r.status, r.detail)
	now, due := t.w.now().store, r.due
	if r.postpone {
		later := now + backoff(firstPostponement, maxPostponement, t.Postponed, t.run.Key())
		due, t.Postponed = min(cmp.Or(due, later), later), t.Postponed+1
	}
	if due != 0 {
		t.setTimer(schedule.After(time.Duration(due-now) * time.Millisecond))
	}
}
