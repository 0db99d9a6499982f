// Package stateedit applies an operator's edit, which is a JSON text, to a stored state.
//
// JSON cannot express all of a Go kind's MessagePack: bytes, times, NaN and integer keys all look like strings. So each
// value whose JSON form is unchanged keeps its stored bytes, and a changed one keeps the type of the value that it replaces.
// A new string is base64 if the kind encodes that value as bytes.
package stateedit

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

// Apply returns the stored form of text, which is the edited JSON form of stored. check, if set, can reject a Go kind's
// state, and returns it as that kind encodes it.
func Apply(stored []byte, schema uint32, text []byte, check func([]byte) ([]byte, *rpc.Error)) ([]byte, error) {
	if !utf8.Valid(text) {
		return nil, errors.New("the state is not UTF-8")
	}
	if _, isApp := entityrpc.CutDocument(stored); isApp {
		var compact bytes.Buffer
		if err := json.Compact(&compact, text); err != nil {
			return nil, err
		}
		return entityrpc.NewDocument(compact.Bytes(), schema), nil
	}
	edited, err := jsonpack.FromJSON(text)
	if err != nil {
		return nil, err
	}
	if shown(stored) == nil {
		return nil, errors.New("the stored state has no unambiguous JSON form; change it with a method")
	}
	m := merger{opaque: map[string]bool{}}
	m.collect(stored)
	var merged, typed []byte
	for range 2 { // The first pass finds out which of the new strings stand for bytes.
		if merged, err = m.merge(stored, typed, edited); err != nil || check == nil {
			return merged, err
		}
		var invalid *rpc.Error
		if typed, invalid = check(merged); invalid != nil {
			return nil, fmt.Errorf("the app rejects it, because it %s", invalid.Message)
		}
	}
	return merged, nil
}

// shown returns what a value becomes on its way through JSON, or nil if it has no JSON form.
func shown(value []byte) []byte {
	text, err := jsonpack.ToJSON(value)
	if err != nil {
		return nil
	}
	back, _ := jsonpack.FromJSON(text)
	return back
}

// merger merges an edit into a state.
//
// Invariant: each value that its methods get is valid MessagePack, or nil for an old value that does not exist.
type merger struct {
	// opaque has the shown form of the old values whose type JSON hides.
	opaque map[string]bool
}

func (m merger) collect(old []byte) {
	if isMap(old) || isArray(old) {
		for _, child := range children(old) {
			m.collect(child)
		}
		return
	}
	if form := shown(old); isOpaque(old) && len(form) > 1 { // Empty bytes and an empty string decode alike.
		m.opaque[string(form)] = true
	}
}

// merge returns the value to store. typed is the kind's own encoding of edited, or nil if that is unknown.
func (m merger) merge(old, typed, edited []byte) ([]byte, error) {
	switch {
	case old != nil && bytes.Equal(shown(old), edited):
		return old, nil
	case edited[0] == msgpcode.Nil:
		return edited, nil
	case isOpaque(old):
		return convert(old, edited)
	case typed != nil && msgpcode.IsBin(typed[0]):
		return convert(typed, edited)
	case m.opaque[string(edited)]:
		return nil, errors.New("bytes or a time cannot move to a new place, where their type is unknown; use a method")
	case isMap(edited):
		return m.mergeMap(old, typed, children(edited))
	case isArray(edited):
		return m.mergeArray(old, typed, children(edited))
	}
	return edited, nil
}

// mergeMap takes the keys and values of the edited map, alternating.
func (m merger) mergeMap(old, typed []byte, edited [][]byte) ([]byte, error) {
	keys, values, hasIntegerKeys := entries(old)
	_, types, _ := entries(typed)

	out := wire.AppendMapHeader(nil, len(edited)/2)
	for i := 0; i < len(edited); i += 2 {
		var name string
		_ = rpc.Decode(edited[i], &name) // A name in JSON is a string.
		value, err := m.merge(values[string(edited[i])], types[string(edited[i])], edited[i+1])
		if err != nil {
			return nil, fmt.Errorf("%.64s: %w", name, err)
		}
		key := edited[i]
		if stored, ok := keys[string(key)]; ok {
			key = stored
		} else if n, err := strconv.ParseInt(name, 10, 64); err == nil && hasIntegerKeys {
			key = wire.AppendInt(nil, n)
		}
		out = append(append(out, key...), value...)
	}
	return out, nil
}

// entries returns the keys and values of a map, by the shown form of their keys. Any other value has none.
func entries(value []byte) (keys, values map[string][]byte, hasIntegerKeys bool) {
	if !isMap(value) {
		return nil, nil, false
	}
	keys = map[string][]byte{}
	values = map[string][]byte{}
	stored := children(value)
	names := children(shown(value))
	for i := 0; i+1 < min(len(stored), len(names)); i += 2 {
		keys[string(names[i])] = stored[i]
		values[string(names[i])] = stored[i+1]
		hasIntegerKeys = isInteger(stored[i])
	}
	return keys, values, hasIntegerKeys
}

// mergeArray also recognizes the unchanged elements that an insertion or a removal has shifted.
func (m merger) mergeArray(old, typed []byte, edited [][]byte) ([]byte, error) {
	var stored [][]byte
	if isArray(old) {
		stored = children(old)
	}
	types := make([][]byte, len(edited))
	if isArray(typed) {
		copy(types, children(typed))
	}
	unchanged := map[string][][]byte{}
	for _, element := range stored {
		form := string(shown(element))
		unchanged[form] = append(unchanged[form], element)
	}

	out := wire.AppendArrayHeader(nil, len(edited))
	for i, element := range edited {
		var before []byte
		if same := unchanged[string(element)]; len(same) > 0 {
			before = same[0]
			unchanged[string(element)] = same[1:]
		} else if len(stored) > 0 {
			before = stored[min(i, len(stored)-1)]
		}
		value, err := m.merge(before, types[i], element)
		if err != nil {
			return nil, fmt.Errorf("element %d: %w", i, err)
		}
		out = append(out, value...)
	}
	return out, nil
}

// convert gives an edited string the type of the opaque value that it replaces.
func convert(old, edited []byte) ([]byte, error) {
	var text string
	isText := rpc.Decode(edited, &text) == nil
	if msgpcode.IsBin(old[0]) {
		data, err := base64.StdEncoding.DecodeString(text)
		if err != nil || !isText {
			return nil, errors.New("want bytes in base64")
		}
		return wire.AppendBin(nil, data), nil
	}
	if rpc.Decode(old, new(time.Time)) != nil {
		return nil, errors.New("this value has its own encoding; change it with a method")
	}
	t, err := time.Parse(time.RFC3339Nano, text)
	if err != nil {
		return nil, errors.New("want a time such as 2030-01-31T12:00:00Z")
	}
	return rpc.Encode(nil, &t)
}

// children returns the elements of an array, or the keys and values of a map.
func children(value []byte) (all [][]byte) {
	size, count, err := wire.ScanHead(value)
	for ; err == nil && count > 0; count-- {
		value = value[size:]
		if size, err = wire.Skip(value, wire.MaxBodyDepth); err == nil {
			all = append(all, value[:size])
		}
	}
	return all
}

func isOpaque(v []byte) bool { return v != nil && (msgpcode.IsBin(v[0]) || msgpcode.IsExt(v[0])) }

func isInteger(v []byte) bool {
	return msgpcode.IsFixedNum(v[0]) || v[0] >= msgpcode.Uint8 && v[0] <= msgpcode.Int64
}

func isMap(v []byte) bool {
	return v != nil && (msgpcode.IsFixedMap(v[0]) || v[0] == msgpcode.Map16 || v[0] == msgpcode.Map32)
}

func isArray(v []byte) bool {
	return v != nil && (msgpcode.IsFixedArray(v[0]) || v[0] == msgpcode.Array16 || v[0] == msgpcode.Array32)
}
