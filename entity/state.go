package entity

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// stateCheck looks for the parts of a state that would not arrive when its entity moves or is
// loaded. It holds the types that it has seen.
type stateCheck map[reflect.Type]bool

// check returns an error that names such a part of t. path is how the state leads to t.
func (seen stateCheck) check(t reflect.Type, path string) error {
	// No call runs while a state is sent, so its locks are open.
	if seen[t] || t == reflect.TypeFor[sync.Mutex]() || t == reflect.TypeFor[sync.RWMutex]() {
		return nil
	}
	seen[t] = true
	if encodesItself(t) {
		return checkMethods(t, path)
	}
	switch t.Kind() {
	case reflect.Map:
		if err := seen.check(t.Key(), path+"[key]"); err != nil {
			return err
		}
		return seen.check(t.Elem(), path)
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return seen.check(t.Elem(), path)
	case reflect.Struct:
		return seen.checkFields(t, path)
	}
	return nil
}

func (seen stateCheck) checkFields(t reflect.Type, path string) error {
	// The fields of an embedded struct travel whatever its name, but a pointer to it cannot be set.
	travels := func(f reflect.StructField) bool {
		return f.IsExported() || f.Anonymous && f.Type.Kind() == reflect.Struct
	}
	visible := func(f reflect.StructField) bool { return f.IsExported() || f.Anonymous }
	fields := dataFields(t)
	if len(fields) > 0 && !slices.ContainsFunc(fields, visible) && !bytes.Equal(encodeZero(t), encodeZero(reflect.TypeFor[struct{}]())) {
		return nil // an encoding is registered for it
	}
	for _, f := range fields {
		if !travels(f) {
			return fmt.Errorf(`%s.%s is not exported, so it would be lost when the entity moves; export it, or tag it msgpack:"-"`, path, f.Name)
		}
		if err := seen.check(f.Type, path+"."+f.Name); err != nil {
			return err
		}
	}
	return nil
}

// checkMethods checks a type that encodes itself.
func checkMethods(t reflect.Type, path string) error {
	if t.Kind() != reflect.Struct {
		return nil
	}
	fields := dataFields(t)
	for _, f := range fields {
		if len(fields) == 1 || !f.Anonymous || !encodesItself(f.Type) {
			continue
		}
		alone := f.Type
		if alone == reflect.TypeFor[time.Time]() { // which by itself is not sent by its methods
			alone = reflect.TypeFor[struct{ time.Time }]()
		}
		// Reflection does not tell a promoted method from a declared one, but the output does.
		if whole := encodeZero(t); whole != nil && bytes.Equal(whole, encodeZero(alone)) {
			return fmt.Errorf("%s is encoded by the methods of the embedded %v, so its other fields would be lost when the entity moves; give that field a name", path, f.Type)
		}
	}
	return nil
}

// dataFields returns the fields of a struct that hold something, and are not left out on purpose.
func dataFields(t reflect.Type) (fields []reflect.StructField) {
	for f := range t.Fields() {
		if f.Name != "_" && f.Type.Size() > 0 && f.Tag.Get("msgpack") != "-" && f.Tag.Get("json") != "-" {
			fields = append(fields, f)
		}
	}
	return fields
}

// encodeZero returns the encoding of the zero value of t, or nil if there is none.
func encodeZero(t reflect.Type) []byte {
	b, _ := rpc.Encode(nil, reflect.New(t).Interface())
	return b
}

// encodesItself reports whether a type has methods by which it is encoded.
func encodesItself(t reflect.Type) bool {
	for _, name := range []string{"EncodeMsgpack", "MarshalMsgpack", "MarshalBinary", "MarshalText"} {
		if _, ok := reflect.PointerTo(t).MethodByName(name); ok {
			return true
		}
	}
	return false
}
