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
	// MaxRowKey limits the key of a row, and the bounds of a discarded range.
	MaxRowKey = 1100
	// MaxIndexName limits IndexEntry.Index.
	MaxIndexName = 64
	// MaxIndexValue limits IndexEntry.Value.
	MaxIndexValue = 600
	// MaxTxnSize limits Txn.Size.
	MaxTxnSize = 16 << 20
)

// MaxIndexes limits the number of index entries of an entity.
const MaxIndexes = 16

// Txn is a serializable transaction. It fails with ErrConflict unless all of these hold before it:
//
//   - each entity in Changes has the expected version, which for Patch and Reindex is not 0;
//   - each result in Changes is not recorded yet, and has not expired;
//   - each message in Updates has the given Seq and the status From.
//
// Otherwise it applies Updates, Changes, Remove and Send, in this order.
type Txn struct {
	Changes []Change // at most one per entity
	Updates []Update // at most one per message
	// Remove lists timers to delete, whatever their status. They need not exist.
	Remove []MessageID
	// Send lists new messages with distinct ids. A timer replaces a timer with the same id. Any
	// other message whose id exists is skipped.
	Send []Message
	// NoWait lets a store with locks fail the transaction with ErrBusy, so that its wait does not delay the others in its Commit.
	NoWait bool
}

// Op is what a Change does to its entity.
type Op uint8

// The operations. The values are stored.
const (
	Check   Op = iota // leave the entity unchanged
	Put               // replace Schema, State, Meta and Indexes, write the rows, and raise the version
	Delete            // delete the entity, if it exists, with its timers, and its rows at a cost that is the same for any number
	Patch             // replace Meta unless the new one is empty, write the rows, and raise the version, at a cost that is the same for any State
	Reindex           // replace Indexes, and leave the version unchanged
)

// Writes reports whether the operation gives its entity a new version other than 0.
func (op Op) Writes() bool { return op == Put || op == Patch }

// Change is the part of a transaction that concerns one entity.
type Change struct {
	Entity  EntityID
	Version Version // the expected version
	Op      Op
	Schema  uint32       // for Put
	State   []byte       // for Put; may be empty
	Meta    []byte       // for Put and Patch
	Indexes []IndexEntry // for Put and Reindex; sorted by Index, and distinct
	Rows    []Row        // for Put and Patch; sorted by Key, and distinct
	// Discard, for Put and Patch, gives up the rows in these ranges, including those of Rows, at a cost that is the
	// same for any number. The store deletes them when it likes. So do not write to such a range again before the entity
	// is deleted, and expect a read of it to return any of its rows.
	Discard []Range
	Results []Result // to record, with distinct ids
}

// Outcome is the result of one transaction.
type Outcome struct {
	// Err is nil if the transaction was applied. Otherwise it wraps ErrConflict, ErrInvalid,
	// ErrTooLarge, ErrBusy or ErrFull, and only Now is set.
	Err error
	// Version is the one new version of all entities that the transaction has put or patched. If there are none, it
	// is the version of its first entity afterwards.
	Version Version
	Skipped int // messages of Txn.Send whose id existed
	Now     time.Time
}

// recordOverhead is what each record adds to Txn.Size, so that the size also bounds their number.
const recordOverhead = 64

// Size returns the approximate number of bytes that the transaction stores.
func (t *Txn) Size() (size int) {
	for i := range t.Changes {
		c := &t.Changes[i]
		size += recordOverhead + len(c.Entity.Key) + len(c.State) + len(c.Meta)
		for _, row := range c.Rows {
			size += recordOverhead + len(row.Key) + len(row.Value)
		}
		for _, keys := range c.Discard {
			size += recordOverhead + len(keys.From) + len(keys.To)
		}
		for _, entry := range c.Indexes {
			size += recordOverhead + len(entry.Index) + len(entry.Value)
		}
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
	entities := make(map[EntityID]bool, len(t.Changes))
	for i := range t.Changes {
		c := &t.Changes[i]
		v.change(c)
		if len(t.Changes) > 1 {
			v.require(!entities[c.Entity], "two changes of one entity")
			entities[c.Entity] = true
		}
	}
	v.distinct("updated message id", len(t.Updates), func(i int) string { return t.Updates[i].ID })
	for i := range t.Updates {
		u := &t.Updates[i]
		v.entity(u.Target)
		v.require((u.From == Pending || u.From == Dead || u.From == Done && u.To == Done) && u.To >= Pending && u.To <= Dead, "an unknown change of status")
		v.require(!u.Unattempted || u.From == Pending && u.To == Pending, "an unattempted message that does not stay pending")
		v.require(u.Delay >= 0 && u.Crashes >= 0, "a negative delay or crash count")
	}
	for _, timer := range t.Remove {
		v.entity(timer.Target)
		v.name("timer id", timer.ID)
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

func (v *validator) change(c *Change) {
	v.entity(c.Entity)
	v.require(c.Op <= Reindex, "an unknown operation")
	v.distinct("call id", len(c.Results), func(j int) string { return c.Results[j].Call })
	v.require(c.Op.Writes() || len(c.Rows)+len(c.Discard) == 0, "rows without a Put or a Patch")
	v.require(c.Op == Put || c.Op == Reindex || len(c.Indexes) == 0, "index entries without a Put or a Reindex")
	v.require(len(c.Indexes) <= MaxIndexes, "too many index entries")
	for i, row := range c.Rows {
		v.require(row.Key != "" && len(row.Key) <= MaxRowKey, "a row key that is empty or too long")
		v.require(i == 0 || c.Rows[i-1].Key < row.Key, "rows that are not sorted and distinct")
	}
	for _, keys := range c.Discard {
		v.require(max(len(keys.From), len(keys.To)) <= MaxRowKey, "a discarded range with a bound that is too long")
	}
	for i, entry := range c.Indexes {
		v.require(entry.Index != "" && len(entry.Index) <= MaxIndexName, "an index name that is empty or too long")
		v.require(len(entry.Value) <= MaxIndexValue, "an index value that is too long")
		v.require(i == 0 || c.Indexes[i-1].Index < entry.Index, "index entries that are not sorted and distinct")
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
