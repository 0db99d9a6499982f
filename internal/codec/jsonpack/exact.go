package jsonpack

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/vmihailenco/msgpack/v5"
	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"github.com/meshnode/meshnode/internal/codec/jsonscan"
	"github.com/meshnode/meshnode/transport/wire"
)

// The tags of the exact form.
const (
	bytesTag   = "$bytes"   // base64
	timeTag    = "$time"    // RFC 3339
	float32Tag = "$float32" // a number
	mapTag     = "$map"     // pairs of a key and a value, if the keys are not distinct texts, or one starts with "$"
	rawTag     = "$raw"     // anything else, as its encoded bytes in base64
)

// ToExactJSON converts any bytes, even if they are not MessagePack.
func ToExactJSON(packed []byte) []byte {
	text, err := toJSON(packed, true)
	if err != nil {
		return tagged(rawTag, base64.StdEncoding.EncodeToString(packed))
	}
	return text
}

// FromExactJSON reverses ToExactJSON.
func FromExactJSON(text []byte) ([]byte, error) { return fromJSON(text, true) }

func tagged(tag string, v any) []byte {
	text, _ := json.Marshal(map[string]any{tag: v}) // The callers pass only what JSON can encode.
	return text
}

// exactScalar uses a readable form only if that converts back to the same bytes.
func exactScalar(packed []byte) []byte {
	text, _ := ToJSON(packed) // The comparison below covers a failure.
	switch code := packed[0]; {
	case msgpcode.IsFixedNum(code), code >= msgpcode.Uint8 && code <= msgpcode.Int64:
		return text // The width of an integer has no meaning.
	case msgpcode.IsBin(code):
		text = tagged(bytesTag, json.RawMessage(text))
	case msgpcode.IsExt(code):
		text = tagged(timeTag, json.RawMessage(text))
	case code == msgpcode.Float:
		text = tagged(float32Tag, json.RawMessage(text))
	}
	if back, err := FromExactJSON(text); err != nil || !bytes.Equal(back, packed) {
		return tagged(rawTag, packed)
	}
	return text
}

// exactObject reads the n pairs of a map.
func (r *reader) exactObject(dst []byte, n int) ([]byte, error) {
	var pairs [][2][]byte
	names := map[string]bool{}
	for range n {
		key, keyErr := r.value(nil)
		value, err := r.value(nil)
		if err = cmp.Or(keyErr, err); err != nil {
			return nil, err
		}
		if key[0] == '"' && key[1] != '$' {
			names[string(key)] = true
		}
		pairs = append(pairs, [2][]byte{key, value})
	}
	whole, each := "{%s}", "%s:%s"
	if len(names) < n {
		whole, each = `{"`+mapTag+`":[%s]}`, "[%s,%s]"
	}
	texts := make([][]byte, n)
	for i, pair := range pairs {
		texts[i] = fmt.Appendf(nil, each, pair[0], pair[1])
	}
	return fmt.Appendf(dst, whole, bytes.Join(texts, []byte(","))), nil
}

// tagged appends the value of an object whose first name is a tag, and reads to the object's end.
func (p parser) tagged(dst []byte, tag string, depth int) (_ []byte, err error) {
	var packed []byte
	switch tag {
	case bytesTag:
		packed, err = repack[[]byte](p.in)
	case timeTag:
		packed, err = repack[time.Time](p.in)
	case float32Tag:
		packed, err = repack[float32](p.in)
	case rawTag:
		packed, err = read[[]byte](p.in)
		if isNested := depth > 1; isNested && err == nil { // Anything but one value would shift its neighbors.
			err = wire.Scan(packed, wire.MaxBodyDepth)
		}
	case mapTag:
		packed, err = p.pairs(depth)
	default:
		err = errors.New("unknown tag; write a map with such a key as " + mapTag)
	}
	if err != nil {
		return nil, fmt.Errorf("%.32q: %.200s", tag, err)
	}
	if !p.skip('}') {
		return nil, errNotAlone(tag)
	}
	return append(dst, packed...), nil
}

func errNotAlone(tag string) error {
	return fmt.Errorf("%.32q must be the only member of its object", tag)
}

// pairs returns the map that an array of pairs stands for.
func (p parser) pairs(depth int) ([]byte, error) {
	errShape := errors.New("want an array of pairs of a key and a value")
	if !p.skip('[') {
		return nil, errShape
	}
	var body []byte
	count := 0
	for ; !p.skip(']'); count++ {
		if !p.skip('[') {
			return nil, errShape
		}
		pair, n, err := p.elements(nil, depth)
		if err != nil || n != 2 {
			return nil, cmp.Or(err, errShape)
		}
		body = append(body, pair...)
	}
	return append(wire.AppendMapHeader(nil, count), body...), nil
}

// skip reads the next token if it is this delimiter, and reports whether it was.
func (p parser) skip(delimiter byte) bool {
	if byte(p.in.PeekKind()) != delimiter {
		return false
	}
	_, err := p.in.ReadToken()
	return err == nil
}

func read[T any](in *jsonscan.Decoder) (v T, err error) {
	if in.PeekKind() == 'n' {
		return v, errors.New("its value must not be null")
	}
	text, err := in.ReadValue()
	if err == nil {
		err = json.Unmarshal(text, &v)
	}
	return v, err
}

func repack[T any](in *jsonscan.Decoder) ([]byte, error) {
	v, err := read[T](in)
	if err != nil {
		return nil, err
	}
	return msgpack.Marshal(v)
}
