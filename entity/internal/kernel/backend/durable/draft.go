package durable

import (
	"errors"
	"fmt"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/entity/internal/kernel/feed"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/rpc"
)

// Draft is the merged effect of runs on several entities. It does no I/O. The zero value is empty.
//
// Invariant: it makes one valid store transaction, which checks the version of each entity that a run has seen.
type Draft struct {
	// parts has one element for each entity.
	parts []*part
	// messages are those that are not timers. They are kept outside the parts, so that they stay in order.
	messages []store.Message
}

// part is what a Draft does to one entity. Its size includes the entity's events and messages.
type part struct {
	transaction
	events  []feed.Batch
	emitted [][]byte
}

func newPart(id store.EntityID) *part {
	p := new(part)
	p.Changes = []store.Change{{Entity: id}}
	p.size = p.Size()
	return p
}

func (p *part) change() *store.Change { return &p.Changes[0] }

// find returns nil if the draft has no part for the entity.
func (d *Draft) find(id store.EntityID) *part {
	for _, p := range d.parts {
		if p.change().Entity == id {
			return p
		}
	}
	return nil
}

// include returns the part for an entity. A new one only checks its version.
func (d *Draft) include(id store.EntityID) *part {
	p := d.find(id)
	if p == nil {
		p = newPart(id)
		d.parts = append(d.parts, p)
	}
	return p
}

// size returns an upper bound of the size of the draft's transaction and events, in bytes.
func (d *Draft) size() (size int) {
	for _, p := range d.parts {
		size += p.size + len(p.change().State)
	}
	return size
}

// add adds the effects of a run, or fails with backend.InvalidEffects.
func (d *Draft) add(txn store.Txn, events *feed.Batch, emitted [][]byte) error {
	change := &txn.Changes[0]
	p := d.include(change.Entity)

	// The state does not count towards a part's size, because each run replaces it.
	size := txn.Size() - len(change.State) + sizeOfEvents(emitted)
	if events != nil {
		size += sizeOfEvents(events.Events)
	}
	if err := d.check(p, &txn, size); err != nil {
		return backend.InvalidEffects{Err: err}
	}

	var timers []store.Message
	for _, m := range txn.Send {
		if m.Timer == "" {
			d.messages = append(d.messages, m)
		} else {
			timers = append(timers, m)
		}
	}
	txn.Send = timers

	p.merge(&txn)
	p.size += size
	p.emitted = append(p.emitted, emitted...)
	if events != nil {
		p.events = append(p.events, *events)
	}
	return nil
}

// check returns the caller's error if txn, which adds size bytes to the part p, would make the draft invalid.
func (d *Draft) check(p *part, txn *store.Txn, size int) *rpc.Error {
	change := &txn.Changes[0]
	stateGrowth := max(len(change.State)-len(p.change().State), 0)
	total := d.size() + size + stateGrowth
	if total > store.MaxTxnSize {
		return rejection(change.Entity, fmt.Errorf("%w: %d bytes with the other participants; want at most %d",
			store.ErrTooLarge, total, store.MaxTxnSize))
	}
	if err := txn.Validate(); err != nil {
		return rejection(change.Entity, err)
	}
	if p.change().Op == store.Delete && change.Op.Writes() {
		return rpc.Errorf(rpc.FailedPrecondition,
			"this transaction has deleted %s %.128q, so it cannot write it again; reset its state instead",
			change.Entity.Kind, change.Entity.Key)
	}
	return nil
}

// sizeOfEvents returns an upper bound of the encoding of events, in bytes.
func sizeOfEvents(events [][]byte) (size int) {
	const overhead = 64
	for _, event := range events {
		size += overhead + len(event)
	}
	return size
}

// Discard drops the effects, but keeps the checks: an error too may be due to a stale state.
func (d *Draft) Discard() {
	for i, p := range d.parts {
		d.parts[i] = newPart(p.change().Entity)
	}
	d.messages = nil
}

// accepts reports whether next can be merged into d.
func (d *Draft) accepts(next *Draft) bool {
	if len(d.parts) == 0 {
		return true
	}
	if d.size()+next.size() > maxMergedBytes {
		return false
	}
	for _, p := range next.parts {
		own := d.find(p.change().Entity)
		if own != nil && !own.accepts(&p.Txn, p.size) {
			return false
		}
	}
	return true
}

// merge gives d the effect of d followed by next. Do not use next afterwards.
func (d *Draft) merge(next *Draft) {
	d.messages = append(d.messages, next.messages...)
	for _, p := range next.parts {
		own := d.find(p.change().Entity)
		if own == nil {
			d.parts = append(d.parts, p)
			continue
		}
		p.change().Rows = p.rows.Written()
		own.merge(&p.Txn)
		own.size += p.size
		own.events = append(own.events, p.events...)
		own.emitted = append(own.emitted, p.emitted...)
	}
}

// rejection returns the caller's error for a transaction that the store does not accept.
func rejection(id store.EntityID, cause error) *rpc.Error {
	err := rpc.Errorf(rpc.InvalidArgument, "%s %.128q was not changed: %v", id.Kind, id.Key, cause)
	switch {
	case errors.Is(cause, store.ErrFull), errors.Is(cause, store.ErrDamaged):
		err.Code = rpc.Unavailable
	case errors.Is(cause, store.ErrTooLarge):
		err.Code = rpc.ResourceExhausted
		err.RetryAfter = rpc.NeverRetry
	case !errors.Is(cause, store.ErrInvalid):
		err.Code = rpc.Internal
	}
	return err
}
