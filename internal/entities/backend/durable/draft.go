package durable

import (
	"fmt"
	"slices"

	"github.com/meshnode/meshnode/internal/entities/backend"
	"github.com/meshnode/meshnode/internal/entities/feed"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// Draft is the merged effect of runs on several entities. It does no I/O. The zero value is empty.
//
// Invariant: it makes one valid store transaction, which checks the version of each entity that a run has seen.
type Draft struct {
	parts    []*part
	messages []store.Message // not in the parts, so that they keep their order
}

// part is what a Draft does to one entity. Its size includes the entity's events and messages.
type part struct {
	transaction[struct{}]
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
	if i := slices.IndexFunc(d.parts, func(p *part) bool { return p.change().Entity == id }); i >= 0 {
		return d.parts[i]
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

func (d *Draft) size() (size int) {
	for _, p := range d.parts {
		size += p.size + len(p.change().State)
	}
	return size
}

// add adds the effects of a run, or fails with backend.InvalidEffects.
func (d *Draft) add(txn store.Txn, events *feed.Batch, emitted [][]byte) error {
	change := &txn.Changes[0]
	p, size := d.include(change.Entity), txn.Size()-len(change.State)+sizeOfEvents(emitted)
	if events != nil {
		size += sizeOfEvents(events.Events)
	}
	invalid := txn.Validate()
	if total := d.size() + size + max(len(change.State)-len(p.change().State), 0); total > store.MaxTxnSize {
		invalid = fmt.Errorf("%w: %d bytes with the other participants; want at most %d", store.ErrTooLarge, total, store.MaxTxnSize)
	}
	if invalid != nil {
		return backend.InvalidEffects{Err: rejection(change.Entity, invalid)}
	} else if p.change().Op == store.Delete && change.Op.Writes() {
		return backend.InvalidEffects{Err: rpc.Errorf(rpc.FailedPrecondition,
			"this transaction has deleted %s %.128q, so it cannot write it again; reset its state instead", change.Entity.Kind, change.Entity.Key)}
	}
	sent := txn.Send
	txn.Send = nil
	for _, m := range sent {
		if m.Timer == "" {
			d.messages = append(d.messages, m)
		} else {
			txn.Send = append(txn.Send, m)
		}
	}
	p.merge(&txn)
	p.size, p.emitted = p.size+size, append(p.emitted, emitted...)
	if events != nil {
		p.events = append(p.events, *events)
	}
	return nil
}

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
	return len(d.parts) == 0 || d.size()+next.size() <= maxMerged && !slices.ContainsFunc(next.parts, func(p *part) bool {
		own := d.find(p.change().Entity)
		return own != nil && !own.accepts(&p.Txn, p.size)
	})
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
		own.size, own.events, own.emitted = own.size+p.size, append(own.events, p.events...), append(own.emitted, p.emitted...)
	}
}
