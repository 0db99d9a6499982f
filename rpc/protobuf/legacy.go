package protobuf

import (
	"errors"
	"reflect"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/meshnode/meshnode/internal/codec/protobridge"
)

func marshalLegacy(m protobridge.LegacyMessage) ([]byte, error) {
	if generated, ok := m.(interface{ Marshal() ([]byte, error) }); ok {
		return generated.Marshal()
	}
	return m.XXX_Marshal(make([]byte, 0, m.XXX_Size()), true)
}

// The fields of the entry of a map.
const (
	keyField   = 1
	valueField = 2
)

var errTooDeep = errors.New("the protobuf message is nested too deeply")

// estimateLegacy returns about how many bytes a message of type t takes once it is decoded. Unlike package proto, generated
// decoders limit neither that nor their recursion. t is a struct, or the map whose entry the message is.
func (a adapter) estimateLegacy(b []byte, t reflect.Type, depth int) (size int, _ error) {
	if depth == 0 {
		return 0, errTooDeep
	}
	nested := a.nestedTypesOf(t)
	for size = fieldBytes + int(t.Size()); len(b) > 0; {
		number, typ, length := protowire.ConsumeField(b)
		if length < 0 {
			return 0, protowire.ParseError(length)
		}
		// The generated decoder of a map entry ignores wire types, so a wrong one could hide a message.
		if t.Kind() == reflect.Map && isMistypedEntry(t, nested, number, typ) {
			return 0, errors.New("an entry of a protobuf map has a wrong wire type")
		}
		if inner := nested[number]; inner != nil {
			innerSize, err := a.estimateLegacy(contentOf(b[:length]), inner, depth-1)
			if err != nil {
				return 0, err
			}
			size += innerSize
		}
		b = b[length:]
	}
	return size, nil
}

// isMistypedEntry reports whether a map's key or message is not of the wire type that its decoder assumes.
func isMistypedEntry(t reflect.Type, nested nestedTypes, number protowire.Number, typ protowire.Type) bool {
	if number == keyField {
		return typ == protowire.StartGroupType || (typ == protowire.BytesType) != (t.Key().Kind() == reflect.String)
	}
	return number != valueField || nested[number] != nil && typ != protowire.BytesType
}

// contentOf returns the message in a well-formed field, or nil if that field is a number.
func contentOf(field []byte) (content []byte) {
	switch number, typ, tagLength := protowire.ConsumeTag(field); typ {
	case protowire.BytesType:
		content, _ = protowire.ConsumeBytes(field[tagLength:])
	case protowire.StartGroupType:
		content, _ = protowire.ConsumeGroup(number, field[tagLength:])
	}
	return content
}

// nestedTypes are the fields of a message that are messages or maps themselves.
type nestedTypes map[protowire.Number]reflect.Type

func (a adapter) nestedTypesOf(t reflect.Type) nestedTypes {
	if cached, ok := a.nestedTypes.Load(t); ok {
		return cached.(nestedTypes)
	}
	nested := nestedTypes{}
	if t.Kind() == reflect.Map {
		nested.add(valueField, t.Elem())
	} else {
		nested.addFields(t)
		for _, wrapper := range oneofWrappersOf(t) {
			nested.addFields(reflect.TypeOf(wrapper).Elem())
		}
	}
	a.nestedTypes.Store(t, nested)
	return nested
}

// addFields reads tags such as protobuf:"bytes,3,rep".
func (n nestedTypes) addFields(t reflect.Type) {
	for f := range t.Fields() {
		if parts := strings.Split(f.Tag.Get("protobuf"), ","); len(parts) > 1 {
			number, _ := strconv.Atoi(parts[1])
			n.add(protowire.Number(number), f.Type)
		}
	}
}

func (n nestedTypes) add(number protowire.Number, t reflect.Type) {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	if t.Kind() == reflect.Map || protobridge.IsLegacyMessage(t) {
		n[number] = t
	}
}

// oneofWrappersOf returns a nil pointer to the struct of each case of t's oneofs.
func oneofWrappersOf(t reflect.Type) (wrappers []any) {
	method := reflect.New(t).MethodByName("XXX_OneofWrappers")
	if !method.IsValid() {
		method = reflect.New(t).MethodByName("XXX_OneofFuncs") // from older generators
	}
	if method.IsValid() {
		results := method.Call(nil)
		wrappers, _ = reflect.TypeAssert[[]any](results[len(results)-1])
	}
	return wrappers
}
