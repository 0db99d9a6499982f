package pack

import (
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"sync"

	"github.com/meshnode/meshnode/internal/codec/protobridge"
)

var errOnlyUnexported = errors.New("only unexported fields")

// checkLoss returns an error if the values of t would arrive without their data, or could not be decoded at all. custom
// is nil if t is encoded by its kind.
func (c *compiler) checkLoss(t reflect.Type, custom *customCodec) error {
	switch {
	case t.Kind() == reflect.Interface:
		if c.checkOnly && t.NumMethod() > 0 && t != reflect.TypeFor[error]() && !c.types.isImplemented(t) {
			return fmt.Errorf("the interface %v cannot be decoded; use a struct with a field for each case, or first call rpc.RegisterType for its extension types", t)
		}
	case hasFixedEncoding(t):
	case t.Kind() != reflect.Struct:
		if custom == nil { // A list or a map may encode the hidden fields of its elements.
			return c.checkHiddenData(t)
		}
	case c.isRegistered(t):
		return c.checkHiddenData(t)
	case custom != nil:
		return c.checkInherited(t)
	case protobridge.IsMessage(t), c.checkOnly && c.needsProtobuf(t):
		return fmt.Errorf(`%v is a protobuf message; import _ "github.com/meshnode/meshnode/rpc/protobuf" where you declare this`, t)
	default:
		encoded, err := c.collect(t)
		if hidden := c.firstDataField(t, nil); err == nil && len(encoded) == 0 && hidden != "" {
			return fmt.Errorf(`%v has %w, such as %s, so its data would be lost; export them, tag them msgpack:"-", `+
				"give the type MarshalBinary and UnmarshalBinary, or first call rpc.RegisterJSON or rpc.RegisterType for it", t, errOnlyUnexported, hidden)
		}
		return c.checkWithEmbedded(t, nil)
	}
	return nil
}

// checkWithEmbedded is checkHiddenData for t and the structs whose fields it promotes, which get no plan of their own.
func (c *compiler) checkWithEmbedded(t reflect.Type, outer []reflect.Type) error {
	for _, f := range c.dataFields(t) {
		if inner := indirect(f.Type); f.Anonymous && inner.Kind() == reflect.Struct && !c.encodesItself(inner) && !slices.Contains(outer, inner) {
			if err := c.checkWithEmbedded(inner, append(outer, t)); err != nil {
				return err
			}
		}
	}
	return c.checkHiddenData(t)
}

// needsProtobuf reports whether t is a message of an older generator that cannot be encoded like a struct, such as for a
// oneof. All other such messages keep the bytes that they had in release 0.4, even if they contain one that needs protobuf.
func (c *compiler) needsProtobuf(t reflect.Type) bool {
	if c.asStruct != nil || !protobridge.IsLegacyMessage(t) {
		return false
	}
	trial := &compiler{types: c.types, known: map[reflect.Type]*node{}, checkOnly: true, asStruct: t}
	_, err := trial.compile(t)
	return err != nil
}

// isImplemented reports whether a registered type implements an interface.
func (ts *Types) isImplemented(iface reflect.Type) bool {
	for t, registered := range ts.registered.Range {
		if registered == true && reflect.PointerTo(t.(reflect.Type)).Implements(iface) {
			return true
		}
	}
	return false
}

// firstDataField returns the name of a field with data in t or in the structs that it embeds, or "". outer embed t.
func (c *compiler) firstDataField(t reflect.Type, outer []reflect.Type) string {
	if slices.Contains(outer, t) {
		return ""
	}
	for _, f := range c.dataFields(t) {
		inner := indirect(f.Type)
		if !f.Anonymous || inner.Kind() != reflect.Struct {
			return f.Name
		}
		if name := c.firstDataField(inner, append(outer, t)); name != "" {
			return name
		}
	}
	return ""
}

// dataFields returns the fields of a struct, except for those that are blank, empty, skipped by their tag, or mutexes.
func (c *compiler) dataFields(t reflect.Type) (fields []reflect.StructField) {
	for f := range t.Fields() {
		if _, skip, _ := c.tag(f); !skip && f.Name != "_" && f.Type.Size() > 0 && !IsLock(t) && !IsLock(f.Type) {
			fields = append(fields, f)
		}
	}
	return fields
}

// IsLock reports whether t is a mutex. Mutexes need no encoding.
func IsLock(t reflect.Type) bool {
	return t == reflect.TypeFor[sync.Mutex]() || t == reflect.TypeFor[sync.RWMutex]()
}

// checkInherited refuses a struct that is encoded by the method of an embedded field, unless that field is all of it.
func (c *compiler) checkInherited(t reflect.Type) error {
	method, ok := encoderOf(reflect.PointerTo(t))
	if !ok || !isWrapper(method) {
		return nil
	}
	if byValue, ok := encoderOf(t); ok && byValue.Name == method.Name && !isWrapper(byValue) {
		return nil
	}
	fields := c.dataFields(t)
	for f := range t.Fields() {
		receiver := f.Type
		startsNil := receiver.Kind() == reflect.Pointer || receiver.Kind() == reflect.Interface // so it cannot decode
		if !startsNil {
			receiver = reflect.PointerTo(receiver)
		}
		hasOtherData := slices.ContainsFunc(fields, func(other reflect.StructField) bool { return other.Name != f.Name })
		if inner, _ := encoderOf(receiver); f.Anonymous && inner.Name == method.Name && (hasOtherData || startsNil) {
			return fmt.Errorf("%v inherits %s from the embedded %v, so it would not be encoded whole; give that field a name", t, method.Name, f.Type)
		}
	}
	return nil
}

// encoderOf returns the method that encodes t. With a name that is not a constant, the linker would keep all methods.
func encoderOf(t reflect.Type) (reflect.Method, bool) {
	if m, ok := t.MethodByName("EncodeMsgpack"); ok {
		return m, true
	}
	if m, ok := t.MethodByName("MarshalMsgpack"); ok {
		return m, true
	}
	if m, ok := t.MethodByName("MarshalBinary"); ok {
		return m, true
	}
	return t.MethodByName("MarshalText")
}

// isWrapper reports whether the compiler has generated m, as it does for a promoted method. Reflection does not tell.
func isWrapper(m reflect.Method) bool {
	f := runtime.FuncForPC(m.Func.Pointer())
	if f == nil {
		return false
	}
	file, _ := f.FileLine(f.Entry())
	return file == "<autogenerated>"
}
