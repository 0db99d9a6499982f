package durable

import (
	"slices"

	"github.com/meshnode/meshnode/entity/internal/kernel/rows"
	"github.com/meshnode/meshnode/entity/store"
)

// maxMergedBytes is the size up to which transactions are merged, not counting the state.
const maxMergedBytes = 1 << 20

// pipeline holds an entity's last committed record and the transactions that build on it. Calls run on each
// other's uncommitted state. While one transaction is in flight, the effects of later calls are merged into the
// next. It is a pure state machine, which never looks inside a pendingRun. The zero value is not loaded.
//
// Invariant: the transactions commit in order, and only the first may be in flight. If one fails,
// all are discarded, because the later ones depend on it. There are none unless it is loaded.
type pipeline struct {
	// committed is the last committed record. It is valid only if loaded is set.
	committed store.Record
	loaded    bool
	// pending has the uncommitted transactions, oldest first.
	pending []*transaction
	// inFlight means that the first of pending was sent to the store, so nothing more can be merged into it.
	inFlight bool
	// calls counts the calls of all pending transactions.
	calls int
}

// transaction is the merged effect of consecutive calls.
type transaction struct {
	// Txn has exactly one Change.
	store.Txn
	calls []*pendingRun
	// rows has the last write of each row. It becomes Change.Rows when the transaction is sent.
	rows rows.Layer
	// size is an upper bound of Txn.Size, without the state.
	size int
}

// Load installs the record that the store has returned. The pipeline must be idle.
func (p *pipeline) Load(r store.Record) {
	p.committed = r
	p.loaded = true
}

// Loaded reports whether there is a state for the next call.
func (p *pipeline) Loaded() bool { return p.loaded }

// Len returns the number of uncommitted calls. The pipeline is idle if it is 0.
func (p *pipeline) Len() int { return p.calls }

// First returns the earliest uncommitted call. The pipeline must not be idle.
func (p *pipeline) First() *pendingRun { return p.pending[0].calls[0] }

// Last returns the latest uncommitted call. The pipeline must not be idle.
func (p *pipeline) Last() *pendingRun {
	calls := p.pending[len(p.pending)-1].calls
	return calls[len(calls)-1]
}

// All reports whether each uncommitted call meets a condition.
func (p *pipeline) All(condition func(*pendingRun) bool) bool {
	for _, t := range p.pending {
		for _, call := range t.calls {
			if !condition(call) {
				return false
			}
		}
	}
	return true
}

// Committed returns the last committed record that the pipeline knows.
func (p *pipeline) Committed() store.Record { return p.committed }

// Head returns the record on which the next call runs. If it is uncommitted, its Version only tells whether it exists.
func (p *pipeline) Head() store.Record {
	head := p.committed
	for _, t := range p.pending {
		apply(&head, &t.Changes[0], uncommitted)
	}
	return head
}

// uncommitted stands for the version that a write will get.
const uncommitted store.Version = 1

// apply changes a record as the store does, which gives a write this version.
func apply(r *store.Record, c *store.Change, version store.Version) {
	switch c.Op {
	case store.Put:
		*r = store.Record{
			Entity:  c.Entity,
			Version: version,
			Schema:  c.Schema,
			State:   c.State,
			Meta:    c.Meta,
			Indexes: c.Indexes,
		}
	case store.Patch:
		r.Version = version
		r.Meta = c.Meta
	case store.Delete:
		*r = store.Record{Entity: c.Entity}
	}
}

// Over returns the rows of Head, given those of Committed. It is valid until the next Append.
func (p *pipeline) Over(source rows.Source) rows.Source {
	for _, t := range p.pending {
		source = t.rows.Over(source)
	}
	return source
}

// Append adds a call that has run on Head. txn is its effect: a valid transaction with one Change,
// whose Version is ignored, and with no id in both Remove and Send. If Append returns true,
// the pipeline was idle, and the caller must arrange for a call of Send.
func (p *pipeline) Append(call *pendingRun, txn store.Txn) (wasIdle bool) {
	p.calls++
	size := txn.Size() - len(txn.Changes[0].State)

	last := p.lastUnsent()
	if last != nil && last.accepts(&txn, size) {
		last.merge(&txn)
		last.calls = append(last.calls, call)
		last.size += size
		return false
	}

	t := &transaction{Txn: txn, calls: []*pendingRun{call}, size: size}
	t.rows.Write(txn.Changes[0].Rows...)
	p.pending = append(p.pending, t)
	return len(p.pending) == 1
}

// lastUnsent returns the latest transaction, or nil if there is none or it is in flight.
func (p *pipeline) lastUnsent() *transaction {
	n := len(p.pending)
	if n == 0 || (n == 1 && p.inFlight) {
		return nil
	}
	return p.pending[n-1]
}

// accepts reports whether next, which has size bytes without its state, can be merged into t. The store checks all
// preconditions before it applies anything, so next must not have one that t affects.
func (t *transaction) accepts(next *store.Txn, size int) bool {
	own := &t.Changes[0]
	change := &next.Changes[0]
	if own.Op == store.Delete {
		return false
	}

	merged := t.size + size
	withState := merged + max(len(own.State), len(change.State))
	if merged > maxMergedBytes || withState > store.MaxTxnSize {
		return false
	}

	for _, r := range change.Results {
		sameCall := func(stored store.Result) bool { return stored.Call == r.Call }
		if slices.ContainsFunc(own.Results, sameCall) {
			return false
		}
	}
	for _, u := range next.Updates {
		if t.affects(store.MessageID{Target: u.Target, ID: u.ID}) {
			return false
		}
	}
	return true
}

// affects reports whether t updates, removes or sends a message.
func (t *transaction) affects(m store.MessageID) bool {
	return slices.ContainsFunc(t.Updates, func(u store.Update) bool { return u.ID == m.ID }) ||
		slices.Contains(t.Remove, m) ||
		t.indexOfSend(m.ID) >= 0
}

// indexOfSend returns the index of a message in t.Send, or -1.
func (t *transaction) indexOfSend(id string) int {
	return slices.IndexFunc(t.Send, func(m store.Message) bool { return m.ID == id })
}

// merge gives t the effect of t followed by next.
func (t *transaction) merge(next *store.Txn) {
	t.mergeChange(&next.Changes[0])
	t.mergeMessages(next)
}

func (t *transaction) mergeChange(change *store.Change) {
	own := &t.Changes[0]
	if change.Op == store.Patch && own.Op == store.Put {
		own.Meta = change.Meta // The earlier state must still be written, so the change remains a Put.
	} else if change.Op != store.Check {
		own.Op = change.Op
		own.Schema = change.Schema
		own.State = change.State
		own.Meta = change.Meta
		own.Indexes = change.Indexes
	}

	if change.Op == store.Delete {
		t.rows = rows.Layer{}
		own.Discard = nil
	}
	t.rows.Write(change.Rows...)
	for _, keys := range change.Discard {
		own.Discard = rows.AppendRange(own.Discard, keys)
	}

	own.Results = append(own.Results, change.Results...)
}

func (t *transaction) mergeMessages(next *store.Txn) {
	t.Updates = append(t.Updates, next.Updates...)
	t.Remove = append(t.Remove, next.Remove...)

	// The store sends after it deletes and removes, so the timers that next cancels must not be sent at all.
	cancelsAll := next.Changes[0].Op == store.Delete
	if cancelsAll || len(next.Remove) > 0 {
		t.Send = slices.DeleteFunc(t.Send, func(m store.Message) bool {
			if m.Timer == "" {
				return false
			}
			return cancelsAll || slices.Contains(next.Remove, store.MessageID{Target: m.Target, ID: m.ID})
		})
	}

	// As in the store, a timer replaces the one with its id, and any other duplicate is skipped.
	for _, m := range next.Send {
		i := t.indexOfSend(m.ID)
		switch {
		case i < 0:
			t.Send = append(t.Send, m)
		case m.Timer != "":
			t.Send[i] = m
		}
	}
}

// Send returns the oldest transaction, and marks it as in flight until Confirm or Abort.
func (p *pipeline) Send() store.Txn {
	t := p.pending[0]
	t.Changes[0].Version = p.committed.Version
	t.Changes[0].Rows = t.rows.Written()
	p.inFlight = true
	return t.Txn
}

// Sent returns the change that is in flight.
func (p *pipeline) Sent() *store.Change { return &p.pending[0].Changes[0] }

// Confirm records that the transaction in flight has succeeded, and returns its calls. If the
// pipeline is not idle afterwards, the caller must arrange for a call of Send.
func (p *pipeline) Confirm(version store.Version) []*pendingRun {
	t := p.pending[0]
	apply(&p.committed, p.Sent(), version)
	p.pending = slices.Delete(p.pending, 0, 1)
	p.inFlight = false
	p.calls -= len(t.calls)
	return t.calls
}

// Abort discards all transactions, and unloads the pipeline. It returns their calls in order;
// calls[:sent] were in flight. Call it when the transaction in flight has failed, or while the
// pipeline is idle.
func (p *pipeline) Abort() (calls []*pendingRun, sent int) {
	if p.inFlight {
		sent = len(p.pending[0].calls)
	}
	for _, t := range p.pending {
		calls = append(calls, t.calls...)
	}
	*p = pipeline{}
	return calls, sent
}
