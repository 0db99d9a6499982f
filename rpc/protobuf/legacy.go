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

// nestedField is a message or the entry of a map.
type nestedField struct {
	typ                reflect.Type   // a struct, or the map
	keyType, valueType protowire.Type // of a map
}

// estimateLegacy returns about how many bytes a message takes once it is decoded. Unlike package proto, generated decoders
// limit neither that nor their recursion.
func (a adapter) estimateLegacy(b []byte, message nestedField, depth int) (size int, _ error) {
	if depth == 0 {
		return 0, errTooDeep
	}
	nested := a.nestedFieldsOf(message.typ)
	for size = fieldBytes + int(message.typ.Size()); len(b) > 0; {
		number, typ, length := protowire.ConsumeField(b)
		if length < 0 {
			return 0, protowire.ParseError(length)
		}
		inner, isNested := nested[number]
		// The generated decoder of a map entry ignores wire types, so a wrong one could hide a message.
		fitsEntry := number == keyField && typ == message.keyType || number == valueField && typ == message.valueType
		if message.typ.Kind() == reflect.Map && !fitsEntry {
			return 0, errors.New("an entry of a protobuf map has a wrong wire type")
		}
		if isNested {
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

// nestedFields are the fields of a message that are messages or maps themselves.
type nestedFields map[protowire.Number]nestedField

func (a adapter) nestedFieldsOf(t reflect.Type) nestedFields {
	if cached, ok := a.nestedFields.Load(t); ok {
		return cached.(nestedFields)
	}
	nested := nestedFields{}
	if t.Kind() == reflect.Map {
		nested.add(valueField, t.Elem(), "")
	} else {
		nested.addFields(t)
		for _, wrapper := range oneofWrappersOf(t) {
			nested.addFields(reflect.TypeOf(wrapper).Elem())
		}
	}
	a.nestedFields.Store(t, nested)
	return nested
}

// addFields reads tags such as protobuf:"bytes,3,rep".
func (n nestedFields) addFields(t reflect.Type) {
	for f := range t.Fields() {
		if parts := strings.Split(f.Tag.Get("protobuf"), ","); len(parts) > 1 {
			number, _ := strconv.Atoi(parts[1])
			n.add(protowire.Number(number), f.Type, f.Tag)
		}
	}
}

func (n nestedFields) add(number protowire.Number, t reflect.Type, tag reflect.StructTag) {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	switch {
	case t.Kind() == reflect.Map || protobridge.IsLegacyMessage(t):
		n[number] = nestedField{t, wireTypeOf(tag.Get("protobuf_key")), wireTypeOf(tag.Get("protobuf_val"))}
	case t.Kind() == reflect.Struct: // A custom type may wrap a message.
		for f := range t.Fields() {
			if f.Anonymous && (protobridge.IsLegacyMessage(f.Type) || f.Type.Kind() == reflect.Pointer && protobridge.IsLegacyMessage(f.Type.Elem())) {
				n.add(number, f.Type, "")
			}
		}
	}
}

func wireTypeOf(tag string) protowire.Type {
	switch name, _, _ := strings.Cut(tag, ","); name {
	case "bytes":
		return protowire.BytesType
	case "fixed32":
		return protowire.Fixed32Type
	case "fixed64":
		return protowire.Fixed64Type
	}
	return protowire.VarintType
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
