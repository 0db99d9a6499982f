package appproto

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	"github.com/meshnode/meshnode/internal/entities/rows"
	"github.com/meshnode/meshnode/rpc"
)

// RowsRequest is an operation on a collection.
type RowsRequest struct {
	Writes bool
	// Do performs it, and returns the JSON text of its reply, or nil if it has none.
	Do func(*rows.Txn) (reply []byte, err error)
}

func parseRows(o *object) *RowsRequest {
	defer o.finish()
	if o.has("list") {
		return parseListRequest(o, o.exactText("list"))
	}
	return parseMapRequest(o, o.exactText("map"))
}

func parseMapRequest(o *object, name string) *RowsRequest {
	switch op := o.text("op", true); op {
	case "get":
		key := o.exactText("key")
		return reading(name, func(t *rows.Txn) ([]rows.Row, error) { return t.Get(name, key) })
	case "range":
		r := rows.Range{Prefix: o.exactText("prefix"), From: o.exactText("from"), To: o.exactText("to"), After: o.exactText("after"), Limit: o.count("limit"), Reverse: o.flag("reverse")}
		return reading(name, func(t *rows.Txn) ([]rows.Row, error) { return t.Range(name, r) })
	case "set":
		key, value := o.exactText("key"), o.rowValue()
		return writing(func(t *rows.Txn) error { return t.Set(name, key, value) })
	case "delete":
		key := o.exactText("key")
		return writing(func(t *rows.Txn) error { return t.Set(name, key, nil) })
	case "clear":
		return writing(func(t *rows.Txn) error { return t.Clear(name, false) })
	default:
		o.fail("op", "%.64q; a map has get, range, set, delete and clear", op)
		return nil
	}
}

func parseListRequest(o *object, name string) *RowsRequest {
	switch op := o.text("op", true); op {
	case "get":
		index := o.integer("key", -1)
		return reading(name, func(t *rows.Txn) ([]rows.Row, error) { return t.At(name, index) })
	case "range":
		from, to, limit, reverse := o.integer("from", 0), o.integer("to", rows.End), o.count("limit"), o.flag("reverse")
		return reading(name, func(t *rows.Txn) ([]rows.Row, error) { return t.Slice(name, from, to, limit, reverse) })
	case "length":
		return &RowsRequest{Do: func(t *rows.Txn) ([]byte, error) { return numberReply(t.Length(name)) }}
	case "push":
		value := o.rowValue()
		return &RowsRequest{Writes: true, Do: func(t *rows.Txn) ([]byte, error) { return numberReply(t.Push(name, value)) }}
	case "trim":
		keep := o.integer("keep", -1)
		return writing(func(t *rows.Txn) error { return t.Trim(name, keep) })
	case "clear":
		return writing(func(t *rows.Txn) error { return t.Clear(name, true) })
	default:
		o.fail("op", "%.64q; a list has get, range, length, push, trim and clear", op)
		return nil
	}
}

func numberReply(n int64, err error) ([]byte, error) { return strconv.AppendInt(nil, n, 10), err }

func writing(write func(*rows.Txn) error) *RowsRequest {
	return &RowsRequest{Writes: true, Do: func(t *rows.Txn) ([]byte, error) { return nil, write(t) }}
}

func reading(name string, read func(*rows.Txn) ([]rows.Row, error)) *RowsRequest {
	return &RowsRequest{Do: func(t *rows.Txn) ([]byte, error) {
		found, err := read(t)
		reply := []byte("[")
		for _, row := range found {
			key := strconv.AppendInt(nil, row.Index, 10)
			if row.Key != "" {
				key = appendString(nil, "", row.Key)
			}
			if reply, err = appendRow(reply, key, row.Value); err != nil {
				return nil, rpc.Errorf(rpc.Internal, "the row %.128s of %q cannot be converted to JSON: %v", key, name, err)
			}
		}
		return append(bytes.TrimSuffix(reply, []byte(",")), ']'), err
	}}
}

// appendRow appends a row and a comma. It also converts a value that a Go kind of the same name has written.
func appendRow(b, key, value []byte) (_ []byte, err error) {
	const bin8, bin32 = 0xc4, 0xc6 // the MessagePack codes
	text, isDocument := CutDocument(value)
	switch {
	case isDocument && (!json.Valid(text) || bytes.IndexByte(text, '\n') >= 0): // it would break the connection
		err = errors.New("it is damaged")
	case value[0] >= bin8 && value[0] <= bin32:
		var raw []byte
		err = rpc.Decode(value, &raw)
		return append(base64.StdEncoding.AppendEncode(fmt.Appendf(b, `{"key":%s,"bytes":"`, key), raw), `"},`...), err
	case !isDocument:
		text, err = jsonpack.ToJSON(value)
	}
	return fmt.Appendf(b, `{"key":%s,"value":%s},`, key, text), err
}

// rowValue returns the stored form of the member "value" or "bytes".
func (o *object) rowValue() []byte {
	if text := o.take("value"); text != nil {
		return NewDocument(text, 0)
	}
	var raw []byte
	o.decode(o.pathOf("bytes"), o.take("bytes"), &raw, "base64")
	value, _ := rpc.Encode(nil, &raw) // bytes can be encoded
	return value
}

// exactText returns an optional string. Unlike text, it rejects a lone surrogate, with which two keys would become one.
func (o *object) exactText(name string) string {
	raw := o.optional(name)
	text, err := jsontext.AppendUnquote(nil, raw)
	if raw != nil && err != nil {
		o.fail(name, "%.64s; want a string of valid Unicode", raw)
	}
	return string(text)
}

// integer returns a member, or otherwise if it is absent.
func (o *object) integer(name string, otherwise int64) int64 {
	if raw := o.optional(name); raw != nil {
		o.decode(o.pathOf(name), raw, &otherwise, "an integer")
	}
	return otherwise
}
