package pack

import (
	"bytes"
	"encoding"
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"reflect"
	"strconv"
	"unsafe"

	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"github.com/meshnode/meshnode/internal/codec/protobridge"
	"github.com/meshnode/meshnode/transport/wire"
)

// This file has the rule FromJSON. JSON shows bytes, the keys of maps, NaN and the infinities as strings, and only the Go type
// tells those from text. The rule reverses that, so a value from a JSON reply can be sent back. It does not apply inside an any.

// atJSONString reports whether the next value was a string in JSON.
func (r *reader) atJSONString() bool {
	return r.rules&FromJSON != 0 && r.pos < len(r.buf) && msgpcode.IsString(r.buf[r.pos])
}

// base64 reads a string, and returns the bytes that it stands for. They do not refer to the input.
func (r *reader) base64() ([]byte, error) {
	text, err := r.text()
	if err != nil {
		return nil, err
	}
	return decodeBase64(text)
}

func decodeBase64(text []byte) ([]byte, error) {
	data, err := base64.StdEncoding.AppendDecode([]byte{}, text)
	if err != nil {
		return nil, fmt.Errorf("%.40q is not base64 with padding, which is how JSON carries bytes", text)
	}
	return data, nil
}

func (r *reader) byteArrayFromJSON(into []byte) error {
	data, err := r.base64()
	if err == nil && len(data) != len(into) {
		return fmt.Errorf("the base64 of %d bytes where %d go", len(data), len(into))
	}
	copy(into, data)
	return err
}

// floatFromJSON reads a string that stands for a float.
func (r *reader) floatFromJSON() (float64, error) {
	text, err := r.text()
	switch string(text) {
	case "NaN":
		return math.NaN(), nil
	case "+Inf":
		return math.Inf(1), nil
	case "-Inf":
		return math.Inf(-1), nil
	}
	if err == nil {
		err = errors.New("a string where a number goes")
	}
	return 0, err
}

// keyFromJSON reads a string as the key of a map, whose type n is a bool or a number.
func (r *reader) keyFromJSON(n *node, p unsafe.Pointer) error {
	text, err := r.text()
	if err != nil {
		return err
	}
	key, ok := packKey(n.op, string(text))
	if !ok {
		return fmt.Errorf("%.40q is no %v", text, n.typ.Kind())
	}
	return r.decodeRestored(key, n, p)
}

func packKey(o op, text string) (packed []byte, ok bool) {
	switch {
	case o == opBool:
		return wire.AppendBool(nil, text == "true"), text == "true" || text == "false"
	case o <= opInt64:
		i, err := strconv.ParseInt(text, 10, 64)
		return wire.AppendInt(nil, i), err == nil
	case o <= opUint64:
		u, err := strconv.ParseUint(text, 10, 64)
		return wire.AppendUint(nil, u), err == nil
	}
	f, err := strconv.ParseFloat(text, 64)
	return wire.AppendFloat64(nil, f), err == nil
}

// errRepeatedKey is for two names in JSON that stand for one key, such as "1" and "01".
var errRepeatedKey = errors.New("the key comes twice, in different spellings")

// decodeRestored decodes the MessagePack form of the value that r has just read in its JSON form.
func (r *reader) decodeRestored(packed []byte, n *node, p unsafe.Pointer) error {
	restored := reader{buf: packed, depth: r.depth, maxDepth: r.maxDepth, types: r.types, budget: r.budget}
	err := restored.decode(n, p)
	r.budget = restored.budget
	return err
}

// binaryFromJSON reads a string into v, whose type has UnmarshalBinary.
func (r *reader) binaryFromJSON(v reflect.Value) error {
	data, err := r.base64()
	if err != nil {
		return err
	}
	return v.Interface().(encoding.BinaryUnmarshaler).UnmarshalBinary(data)
}

var errAmbiguousString = errors.New("the string is valid both as this type's text and as the base64 of another value; send it as MessagePack")

// textOrBinaryFromJSON reads a string into v, whose type is sent as binary but also accepts its text.
func (r *reader) textOrBinaryFromJSON(codec *customCodec, v reflect.Value) error {
	start := r.pos
	data, err := r.base64()
	asBinary := reflect.New(v.Type().Elem())
	isBinary := err == nil && acceptsBinary(asBinary, data) && hasBinaryForm(asBinary, data)
	r.pos = start
	switch err := r.methods(codec, v.Interface()); {
	case !isBinary:
		return err
	case err != nil:
		v.Elem().Set(asBinary.Elem())
	case !hasBinaryForm(v, data):
		return errAmbiguousString
	}
	return nil
}

func acceptsBinary(v reflect.Value, data []byte) (ok bool) {
	defer func() { _ = recover() }() // The data may be text, which the method does not expect.
	return v.Interface().(encoding.BinaryUnmarshaler).UnmarshalBinary(bytes.Clone(data)) == nil
}

func hasBinaryForm(v reflect.Value, data []byte) bool {
	form, err := v.Interface().(encoding.BinaryMarshaler).MarshalBinary()
	return err == nil && bytes.Equal(form, data)
}

// protobufFromJSON reads a string into a protobuf message. For a few well-known types, it may also be the string that protojson reads.
func (r *reader) protobufFromJSON(n *node, p unsafe.Pointer) error {
	start := r.pos
	data, err := r.base64()
	if err == nil && protobridge.Linked.IsWireFormat(data, reflect.NewAt(n.typ, p).Interface()) {
		return r.decodeRestored(wire.AppendBin(nil, data), n, p)
	}
	return r.decodeRestored(r.buf[start:r.pos], n, p)
}
