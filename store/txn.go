package store

import (
	"fmt"
	"time"
)

// Limits of a transaction, in bytes.
const (
	// MaxKey limits the key of an entity.
	MaxKey = 1024
	// MaxName limits kinds, methods, the names of timers, and the ids of calls and messages.
	MaxName = 256
	// MaxTxnSize limits Txn.Size.
	MaxTxnSize = 16 << 20
)

// Txn is a transaction. It fails with ErrConflict unless all of these hold before it:
//
//   - each entity in Changes has the expected version;
//   - each result in Changes is not recorded yet, and has not expired;
//   - each message in Updates has the given Seq and the status From.
//
// Otherwise it applies Updates, Changes, Remove and Send, in this order.
type Txn struct {
	// Changes has at most one element. It is a list so that the contract can later allow several
	// entities.
	Changes []Change
	Updates []Update // at most one per message
	// Remove lists the ids of timers to delete, whatever their status. They need not exist.
	Remove []string
	// Send lists new messages with distinct ids. A timer replaces a timer with the same id. Any
	// other message whose id exists is skipped.
	Send []Message
}

// Op is what a Change does to the state of its entity.
type Op uint8

// The operations.
const (
	Check  Op = iota // leave the state and its version unchanged
	Put              // replace the state
	Delete           // delete the state, if there is one, and all timers of the entity
)

// Change is the part of a transaction that concerns one entity.
type Change struct {
	Entity  EntityID
	Version Version // the expected version
	Op      Op
	Schema  uint32   // for Put
	State   []byte   // for Put; may be empty
	Results []Result // to record, with distinct ids
}

// Outcome is the result of one transaction.
type Outcome struct {
	// Err is nil if the transaction was applied. Otherwise it wraps ErrConflict, ErrInvalid,
	// ErrTooLarge or ErrFull, and only Now is set.
	Err     error
	Version Version // of the entity after the transaction
	Skipped int     // messages of Txn.Send whose id existed
	Now     time.Time
}

// recordOverhead is what each record adds to Txn.Size, so that the size also bounds their number.
const recordOverhead = 64

// Size returns the approximate number of bytes that the transaction stores.
func (t *Txn) Size() (size int) {
	for i := range t.Changes {
		c := &t.Changes[i]
		size += recordOverhead + len(c.Entity.Key) + len(c.State)
		for j := range c.Results {
			size += recordOverhead + len(c.Results[j].Call) + len(c.Results[j].Value)
		}
	}
	for i := range t.Updates {
		size += recordOverhead + len(t.Updates[i].Error) + len(t.Updates[i].Reply)
	}
	for i := range t.Send {
		m := &t.Send[i]
		size += recordOverhead + len(m.ID) + len(m.Target.Key) + len(m.Body) + len(m.Header)
	}
	return size + recordOverhead*len(t.Remove)
}

// Validate returns an error that wraps ErrInvalid or ErrTooLarge if the transaction violates the
// rules or limits of this package. A Store returns that error in the transaction's Outcome.
func (t *Txn) Validate() error {
	if size := t.Size(); size > MaxTxnSize {
		return fmt.Errorf("%w: %d bytes; want at most %d", ErrTooLarge, size, MaxTxnSize)
	}
	var v validator
	v.require(len(t.Changes) <= 1, "more than one entity")
	for i := range t.Changes {
		c := &t.Changes[i]
		v.entity(c.Entity)
		v.require(c.Op <= Delete, "an unknown operation")
		v.distinct("call id", len(c.Results), func(j int) string { return c.Results[j].Call })
	}
	v.distinct("updated message id", len(t.Updates), func(i int) string { return t.Updates[i].ID })
	for i := range t.Updates {
		u := &t.Updates[i]
		v.require((u.From == Pending || u.From == Dead) && u.To >= Pending && u.To <= Dead, "an unknown change of status")
		v.require(u.Delay >= 0 && u.Crashes >= 0, "a negative delay or crash count")
	}
	for _, id := range t.Remove {
		v.name("timer id", id)
	}
	v.distinct("message id", len(t.Send), func(i int) string { return t.Send[i].ID })
	for i := range t.Send {
		m := &t.Send[i]
		v.entity(m.Target)
		v.name("method", m.Method)
		v.require(m.Delay >= 0, "a negative delay")
		v.require(m.Due.IsZero() || m.Due.Year() >= 1970 && m.Due.Year() <= 9999, "a due time outside the years 1970 to 9999")
		if m.Timer != "" {
			v.name("timer name", m.Timer)
			v.require(!m.Ordered, "an ordered timer")
		}
	}
	return v.err
}

// validator holds the first violation that its methods find.
type validator struct{ err error }

func (v *validator) require(ok bool, violation string) {
	if !ok && v.err == nil {
		v.err = fmt.Errorf("%w: %s", ErrInvalid, violation)
	}
}

func (v *validator) name(label, name string) {
	if name == "" || len(name) > MaxName {
		v.require(false, fmt.Sprintf("a %s of %d bytes; want 1 to %d", label, len(name), MaxName))
	}
}

func (v *validator) entity(id EntityID) {
	v.name("kind", id.Kind)
	if len(id.Key) > MaxKey {
		v.require(false, fmt.Sprintf("a key of %d bytes; want at most %d", len(id.Key), MaxKey))
	}
}

// distinct checks that the n ids are valid names and differ from each other.
func (v *validator) distinct(label string, n int, id func(i int) string) {
	seen := make(map[string]bool, n)
	for i := range n {
		v.name(label, id(i))
		if seen[id(i)] {
			v.require(false, fmt.Sprintf("the %s %.64q occurs twice", label, id(i)))
		}
		seen[id(i)] = true
	}
}
