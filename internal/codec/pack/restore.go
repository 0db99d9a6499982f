package pack

import (
	"bytes"
	"encoding/binary"
	"errors"
	"iter"
	"reflect"

	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"github.com/meshnode/meshnode/transport/wire"
)

// This file applies the rule FromJSON to a type that the msgpack library decodes. The plan does not say where such a type has
// bytes, but its encoding does. So the input is decoded and encoded again, which gives the model. Wherever the model has
// bytes and the input has a string, that string is decoded as base64.

// maxRestorations bounds the rounds. More than one is needed only if the decoder has rejected the input.
const maxRestorations = 4

var errNotRestored = errors.New("JSON cannot carry the bytes of this type; send it as MessagePack")

// libraryFromJSON decodes one well-formed value into v.
func (ts *Types) libraryFromJSON(value []byte, v reflect.Value) error {
	var accepted []byte // the latest form that the decoder has accepted
	for range maxRestorations {
		v.SetZero()
		invalid := ts.cfg.Library.Decode(value, v)
		if invalid == nil {
			accepted = value
		} else if v.SetZero(); accepted != nil { // The string is a text form of the type, because no reply could show it.
			return ts.cfg.Library.Decode(accepted, v)
		}
		model, err := ts.Append(nil, v.Addr().Interface(), Bounds{Size: int(allowance(0))})
		if err != nil || bytes.Equal(model, value) {
			return invalid
		}
		restored, err := ts.appendRestored(nil, value, model)
		if err != nil {
			return err
		}
		if bytes.Equal(restored, value) {
			return invalid
		}
		value = restored
	}
	return errNotRestored
}

// appendRestored appends value, with binary and extension values in the places where model has them. model may be empty.
func (ts *Types) appendRestored(dst, value, model []byte) ([]byte, error) {
	switch {
	case len(model) == 0:
	case msgpcode.IsString(value[0]) && msgpcode.IsBin(model[0]):
		text := textOf(value)
		data, err := decodeBase64(text)
		if err == nil {
			return wire.AppendBin(dst, data), nil
		}
		if takenAsBytes := bytes.Equal(text, textOf(model)); takenAsBytes {
			return nil, err
		}
	case isMap(value[0]) && isExt(model[0]):
		return ts.appendExtension(dst, value), nil
	case isMap(value[0]) && isMap(model[0]):
		return ts.appendRestoredMap(dst, value, model)
	case isArray(value[0]) && isArray(model[0]):
		return ts.appendRestoredArray(dst, value, model)
	}
	return append(dst, value...), nil
}

func (ts *Types) appendRestoredArray(dst, value, model []byte) (_ []byte, err error) {
	dst = append(dst, value[:containerHeaderLen(value)]...)
	var elem, elemModel []byte
	for elems, models := contentOf(value), contentOf(model); len(elems) > 0; {
		elem, elems = cutValue(elems)
		elemModel, models = cutValue(models)
		if dst, err = ts.appendRestored(dst, elem, elemModel); err != nil {
			return nil, err
		}
	}
	return dst, nil
}

func (ts *Types) appendRestoredMap(dst, value, model []byte) (_ []byte, err error) {
	type entry struct{ key, value []byte }
	models := map[string]entry{}
	for key, elem := range entriesOf(model) {
		models[string(textOf(key))] = entry{key, elem}
	}
	dst = append(dst, value[:containerHeaderLen(value)]...)
	for key, elem := range entriesOf(value) {
		same := models[string(textOf(key))]
		if dst, err = ts.appendRestored(dst, key, same.key); err == nil {
			dst, err = ts.appendRestored(dst, elem, same.value)
		}
		if err != nil {
			return nil, atKey(err, string(textOf(key)))
		}
	}
	return dst, nil
}

// appendExtension appends the extension value that JSON shows as a map. It leaves any other map to the type's decoder.
func (ts *Types) appendExtension(dst, value []byte) []byte {
	var shown struct {
		Ext  *int8
		Data []byte
	}
	if ts.DecodeWith(value, &shown, Strict|AnyCase|FromJSON) != nil || shown.Ext == nil {
		return append(dst, value...)
	}
	dst = binary.BigEndian.AppendUint32(append(dst, msgpcode.Ext32), uint32(len(shown.Data)))
	return append(append(dst, byte(*shown.Ext)), shown.Data...)
}

func isArray(c byte) bool {
	return msgpcode.IsFixedArray(c) || c == msgpcode.Array16 || c == msgpcode.Array32
}

// textOf returns the content of a string or binary value, and nil for any other.
func textOf(value []byte) []byte {
	r := reader{buf: value}
	text, _ := r.text()
	return text
}

// contentOf returns the encoded values in an array or a map.
func contentOf(container []byte) []byte { return container[containerHeaderLen(container):] }

// cutValue splits off the first of some well-formed values. first is empty if there is none.
func cutValue(values []byte) (first, rest []byte) {
	size, _ := wire.Skip(values, wire.MaxDepth)
	return values[:size], values[size:]
}

func entriesOf(encodedMap []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) {
		var key, value []byte
		for rest := contentOf(encodedMap); len(rest) > 0; {
			key, rest = cutValue(rest)
			value, rest = cutValue(rest)
			if !yield(key, value) {
				return
			}
		}
	}
}
