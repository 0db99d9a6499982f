package state

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

// ErrMalformed means that bytes are not a valid request, reply or chunk.
var ErrMalformed = errors.New("malformed store data")

// coder encodes or decodes values, so that one function states the layout of a type for both
// directions. The layouts are stored in the log and the database, and must not change. Numbers are
// varints, and strings and lists start with their length.
//
// Invariant: encoding only reads the values. Decoded byte slices point into buf.
type coder struct {
	buf      []byte // the output, or the rest of the input
	decoding bool
	failed   bool
	format1  bool // transactions have the layout of that format
}

func encode[T any](buf []byte, v *T, layout func(*coder, *T)) []byte {
	c := coder{buf: buf}
	layout(&c, v)
	return c.buf
}

func decode[T any](data []byte, layout func(*coder, *T)) (v T, err error) {
	err = decodeInto(new(coder), data, &v, layout)
	return v, err
}

// decodeInto is decode without its allocations. *v must be zero, except that its lists may have capacity,
// for whose elements the same holds.
func decodeInto[T any](c *coder, data []byte, v *T, layout func(*coder, *T)) error {
	*c = coder{buf: data, decoding: true}
	if layout(c, v); c.failed || len(c.buf) > 0 {
		return ErrMalformed
	}
	return nil
}

func number[T ~int | ~int64 | ~uint8 | ~uint32 | ~uint64](c *coder, v *T) {
	if !c.decoding {
		c.buf = binary.AppendUvarint(c.buf, uint64(*v))
		return
	}
	x, n := binary.Uvarint(c.buf)
	if n <= 0 {
		c.fail()
		return
	}
	*v = T(x)
	c.buf = c.buf[n:]
}

// fail marks the input as malformed, and drops the rest of it, so that all later fields fail too.
func (c *coder) fail() {
	c.failed = true
	c.buf = nil
}

func text[T string | []byte](c *coder, v *T) {
	n := uint64(len(*v))
	number(c, &n)
	switch {
	case !c.decoding:
		c.buf = append(c.buf, *v...)
	case n > uint64(len(c.buf)):
		c.fail()
	case n > 0:
		*v = T(c.buf[:n:n])
		c.buf = c.buf[n:]
	}
}

func list[T any](c *coder, v *[]T, element func(*coder, *T)) {
	n := uint64(len(*v))
	if number(c, &n); c.decoding && n > uint64(cap(*v)) {
		*v = make([]T, 0, min(n, 1024, uint64(len(c.buf)))) // n is not trusted
	}
	for i := uint64(0); i < n && !c.failed; i++ {
		if c.decoding {
			*v = slices.Grow(*v, 1)[:i+1]
		}
		element(c, &(*v)[i])
	}
}

func optional[T any](c *coder, v **T, element func(*coder, *T)) {
	present := *v != nil
	if c.bool(&present); !present {
		return
	}
	if c.decoding {
		*v = new(T)
	}
	element(c, *v)
}

func (c *coder) bool(v *bool) {
	var n uint8
	if *v {
		n = 1
	}
	if number(c, &n); c.decoding {
		*v = n != 0
	}
}

func (c *coder) time(v *time.Time) {
	n := v.UnixMicro()
	if number(c, &n); c.decoding {
		*v = timeOf(n)
	}
}

func timeOf(micros int64) time.Time { return time.UnixMicro(micros).UTC() }

func (c *coder) entity(v *store.EntityID) {
	text(c, &v.Kind)
	text(c, &v.Key)
}

func (c *coder) record(v *store.Record) {
	c.entity(&v.Entity)
	number(c, &v.Version)
	number(c, &v.Schema)
	text(c, &v.State)
	text(c, &v.Meta)
	list(c, &v.Indexes, (*coder).indexEntry)
}

func (c *coder) indexEntry(v *store.IndexEntry) {
	text(c, &v.Index)
	text(c, &v.Value)
}

func (c *coder) match(v *store.Match) {
	text(c, &v.Value)
	text(c, &v.Key)
}

func (c *coder) row(v *store.Row) {
	text(c, &v.Key)
	text(c, &v.Value)
}

func (c *coder) keyRange(v *store.Range) {
	text(c, &v.From)
	text(c, &v.To)
}

func (c *coder) result(v *store.Result) {
	text(c, &v.Call)
	text(c, &v.Value)
	c.time(&v.Expires)
}

func (c *coder) progress(v *store.Progress) {
	c.bool(&v.Claimed)
	number(c, &v.Crashes)
	number(c, &v.Code)
	text(c, &v.Error)
	text(c, &v.Reply)
}

// newMessage has the fields that the sender sets.
func (c *coder) newMessage(v *store.Message) {
	text(c, &v.ID)
	c.entity(&v.Target)
	text(c, &v.Method)
	text(c, &v.Body)
	text(c, &v.Header)
	text(c, &v.Timer)
	c.bool(&v.Ordered)
	c.time(&v.Due)
	number(c, &v.Delay)
}

func (c *coder) message(v *store.Message) {
	c.newMessage(v)
	number(c, &v.Seq)
	c.time(&v.Created)
	number(c, &v.Status)
	c.bool(&v.Blocked)
	c.time(&v.NextAttempt)
	number(c, &v.Attempts)
	c.progress(&v.Progress)
}

func (c *coder) change(v *store.Change) {
	c.entity(&v.Entity)
	number(c, &v.Version)
	number(c, &v.Op)
	number(c, &v.Schema)
	text(c, &v.State)
	list(c, &v.Results, (*coder).result)
	if !c.format1 {
		text(c, &v.Meta)
		list(c, &v.Indexes, (*coder).indexEntry)
		list(c, &v.Rows, (*coder).row)
		list(c, &v.Discard, (*coder).keyRange)
	}
}

func (c *coder) messageID(v *store.MessageID) {
	if !c.format1 {
		c.entity(&v.Target)
	}
	text(c, &v.ID)
}

func (c *coder) update(v *store.Update) {
	if !c.format1 {
		c.entity(&v.Target)
	}
	text(c, &v.ID)
	number(c, &v.Seq)
	number(c, &v.From)
	c.newStatus(v)
	number(c, &v.Delay)
	c.progress(&v.Progress)
}

// newStatus codes To and, from format 3, Unattempted. That is a spare bit, so the layout of older formats is the same.
func (c *coder) newStatus(v *store.Update) {
	const unattempted store.Status = 1 << 6
	status := v.To
	if v.Unattempted {
		status |= unattempted
	}
	number(c, &status)
	if c.decoding {
		v.To = status &^ unattempted
		v.Unattempted = status&unattempted != 0
	}
}

func (c *coder) txn(v *store.Txn) {
	list(c, &v.Changes, (*coder).change)
	list(c, &v.Updates, (*coder).update)
	list(c, &v.Remove, (*coder).messageID)
	list(c, &v.Send, (*coder).newMessage)
}

func (c *coder) read(v *store.Read) {
	c.entity(&v.Entity)
	number(c, &v.Type)
	number(c, &v.Known)
	text(c, &v.ID)
	c.keyRange(&v.Rows.Range)
	c.bool(&v.Rows.Reverse)
	number(c, &v.Rows.Limit)
}

func (c *coder) value(v *store.Value) {
	c.record(&v.Record)
	list(c, &v.Rows, (*coder).row)
	optional(c, &v.Result, (*coder).result)
	optional(c, &v.Message, (*coder).message)
}

func (c *coder) outcome(v *store.Outcome) {
	conflict := v.Err != nil // the client has validated the transaction
	if c.bool(&conflict); c.decoding && conflict {
		v.Err = store.ErrConflict
	}
	number(c, &v.Version)
	number(c, &v.Skipped)
}

func (c *coder) item(v *store.Item) {
	c.entity(&v.Entity)
	optional(c, &v.Record, (*coder).record)
	optional(c, &v.Row, (*coder).row)
	optional(c, &v.Result, (*coder).result)
	optional(c, &v.Message, (*coder).message)
	c.time(&v.Expires)
}

// kindLimit is an entry of store.ClaimRequest.KindLimits.
type kindLimit struct {
	kind  string
	limit int
}

func (c *coder) claim(v *store.ClaimRequest) {
	number(c, &v.Limit)
	number(c, &v.MaxBytes)
	number(c, &v.Lease)
	number(c, &v.DefaultKindLimit)
	text(c, &v.Cursor)

	var limits []kindLimit
	for _, kind := range slices.Sorted(maps.Keys(v.KindLimits)) {
		limits = append(limits, kindLimit{kind, v.KindLimits[kind]})
	}
	list(c, &limits, func(c *coder, l *kindLimit) {
		text(c, &l.kind)
		number(c, &l.limit)
	})
	if c.decoding {
		v.KindLimits = make(map[string]int, len(limits))
		for _, l := range limits {
			v.KindLimits[l.kind] = l.limit
		}
	}
}

func (c *coder) backlog(v *store.Backlog) {
	number(c, &v.Due)
	c.time(&v.Oldest)
	number(c, &v.Blocked)
	number(c, &v.Scheduled)
	number(c, &v.Dead)
	list(c, &v.Kinds, func(c *coder, k *store.KindBacklog) {
		text(c, &k.Kind)
		number(c, &k.Due)
		c.time(&k.Oldest)
	})
}
