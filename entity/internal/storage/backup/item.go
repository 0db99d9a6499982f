package backup

import (
	"encoding/binary"
	"errors"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

// The first byte of an item.
const (
	tagEntity byte = iota + 1
	tagResult
	tagMessage
	tagRow
)

// fields encodes or decodes the fields of an item, in the order of the format. Numbers are
// uvarints, times are Unix microseconds, and strings follow their length.
func fields(c *codec, item *store.Item) {
	text(c, &item.Entity.Kind, &item.Entity.Key)
	switch r, m := item.Record, item.Message; {
	case r != nil:
		number(c, &r.Version)
		number(c, &r.Schema)
		text(c, &r.State)
		text(c, &r.Meta)
		c.indexes(&r.Indexes)
	case item.Row != nil:
		text(c, &item.Row.Key)
		text(c, &item.Row.Value)
	case item.Result != nil:
		text(c, &item.Result.Call)
		text(c, &item.Result.Value)
		c.times(&item.Result.Expires)
	default:
		text(c, &m.ID, &m.Method, &m.Timer, &m.Error)
		text(c, &m.Body, &m.Header, &m.Reply)
		number(c, &m.Status)
		number(c, &m.Seq, &m.Code)
		number(c, &m.Attempts, &m.Crashes)
		c.flags(&m.Ordered, &m.Blocked, &m.Claimed)
		c.times(&m.Created, &m.Due, &m.NextAttempt, &item.Expires)
	}
}

func tagOf(item *store.Item) byte {
	switch {
	case item.Record != nil:
		return tagEntity
	case item.Row != nil:
		return tagRow
	case item.Result != nil:
		return tagResult
	}
	return tagMessage
}

func appendItem(b []byte, item *store.Item) []byte {
	c := codec{data: append(b, tagOf(item))}
	fields(&c, item)
	return c.data
}

// parseItem decodes data, which must not be empty. The byte slices of the item point into data.
func parseItem(data []byte) (item store.Item, err error) {
	switch data[0] {
	case tagEntity:
		item.Record = new(store.Record)
	case tagRow:
		item.Row = new(store.Row)
	case tagResult:
		item.Result = new(store.Result)
	case tagMessage:
		item.Message = new(store.Message)
	default:
		return item, errors.New("an unknown type of record")
	}
	c := codec{data: data[1:], decoding: true}
	if fields(&c, &item); c.failed || len(c.data) > 0 {
		return item, errors.New("a malformed record")
	}
	if item.Record != nil {
		item.Record.Entity = item.Entity
	} else if item.Message != nil {
		item.Message.Target = item.Entity
	}
	return item, nil
}

// codec appends values to data or, if decoding is set, consumes them from it.
type codec struct {
	data             []byte
	decoding, failed bool
}

func number[T ~uint8 | ~uint32 | ~uint64 | int | int64](c *codec, values ...*T) {
	for _, v := range values {
		if !c.decoding {
			c.data = binary.AppendUvarint(c.data, uint64(*v))
		} else if x, n := binary.Uvarint(c.data); n > 0 {
			*v, c.data = T(x), c.data[n:]
		} else {
			c.failed = true
		}
	}
}

func text[T string | []byte](c *codec, values ...*T) {
	for _, v := range values {
		n := uint64(len(*v))
		switch number(c, &n); {
		case !c.decoding:
			c.data = append(c.data, *v...)
		case n > uint64(len(c.data)):
			c.failed = true
		case n > 0:
			*v, c.data = T(c.data[:n:n]), c.data[n:]
		}
	}
}

func (c *codec) indexes(entries *[]store.IndexEntry) {
	n := uint64(len(*entries))
	if number(c, &n); n > store.MaxIndexes {
		c.failed = true
	} else if c.decoding && n > 0 {
		*entries = make([]store.IndexEntry, n)
	}
	for i := range *entries {
		text(c, &(*entries)[i].Index, &(*entries)[i].Value)
	}
}

func (c *codec) flags(values ...*bool) {
	for _, v := range values {
		var n uint8
		if *v {
			n = 1
		}
		number(c, &n)
		*v = n != 0
	}
}

func (c *codec) times(values ...*time.Time) {
	for _, v := range values {
		n := v.UnixMicro()
		number(c, &n)
		*v = time.UnixMicro(n).UTC()
	}
}
