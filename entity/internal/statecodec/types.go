package statecodec

import (
	"bytes"
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"github.com/meshnode/meshnode/internal/codec/pack"
	"github.com/meshnode/meshnode/internal/codec/protobridge"
	"github.com/meshnode/meshnode/rpc"
)

// stateCheck finds parts of a state type that would be lost in encoding. It is the set of visited
// types.
type stateCheck map[reflect.Type]bool

// check returns an error that names a part of t that would be lost. path is the field path to t.
func (seen stateCheck) check(t reflect.Type, path string) error {
	if seen[t] || pack.IsLock(t) {
		return nil
	}
	seen[t] = true
	if method := encoderOf(t); method != "" {
		return checkMethods(t, method, path)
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
	// The fields of an embedded struct are encoded even if its type is unexported, but an embedded
	// pointer to such a type cannot be set.
	isEncoded := func(f reflect.StructField) bool {
		return f.IsExported() || f.Anonymous && f.Type.Kind() == reflect.Struct
	}
	if isRegistered(t) {
		return nil
	}
	for _, f := range dataFields(t) {
		if !isEncoded(f) {
			return fmt.Errorf(`%s.%s is not exported, so it would be lost after each call; export it, or tag it msgpack:"-"`, path, f.Name)
		}
		if err := seen.check(f.Type, path+"."+f.Name); err != nil {
			return err
		}
	}
	return checkNames(t, path, map[string]string{}, nil)
}

// isRegistered reports whether a struct is a protobuf message, or has an encoding from rpc.RegisterType: one that is a string
// or bytes, or any that shows more than its visible fields could.
func isRegistered(t reflect.Type) bool {
	if protobridge.IsMessage(t) {
		return true
	}
	if !protobridge.IsLegacyMessage(t) && !slices.ContainsFunc(dataFields(t), func(f reflect.StructField) bool { return !f.IsExported() }) {
		return false // Encoding it would make a later registration fail.
	}
	zero := encodeZero(t)
	isOpaque := len(zero) > 0 && (msgpcode.IsString(zero[0]) || msgpcode.IsBin(zero[0]))
	return isOpaque || hasOnlyHiddenFields(t) && !bytes.Equal(zero, encodeZero(reflect.TypeFor[struct{}]()))
}

// hasOnlyHiddenFields reports whether a struct holds data, but none that the default encoding sees.
func hasOnlyHiddenFields(t reflect.Type) bool {
	visible := func(f reflect.StructField) bool { return f.IsExported() || f.Anonymous }
	fields := dataFields(t)
	return len(fields) > 0 && !slices.ContainsFunc(fields, visible)
}

// checkNames fails if two fields have the same encoded name. names maps the encoded names seen so
// far to field paths, and outer lists the structs that embed t.
func checkNames(t reflect.Type, path string, names map[string]string, outer []reflect.Type) error {
	for _, f := range dataFields(t) {
		tagged, _, _ := strings.Cut(tagOf(f), ",")
		name := cmp.Or(tagged, f.Name)
		fieldPath := path + "." + f.Name
		inner := pointee(f.Type)
		inline := f.Anonymous && tagged == "" && inner.Kind() == reflect.Struct && encoderOf(inner) == "" && !strings.Contains(tagOf(f), ",noinline")
		switch {
		case inline && !slices.Contains(outer, inner):
			if err := checkNames(inner, fieldPath, names, append(outer, t)); err != nil {
				return err
			}
		case names[name] != "":
			return fmt.Errorf("%s and %s have one name, so one would be lost after each call", names[name], fieldPath)
		case f.IsExported():
			names[name] = fieldPath
		}
	}
	return nil
}

// checkMethods checks that a type with the marshalling method can be decoded without loss.
func checkMethods(t reflect.Type, method, path string) error {
	if decoderOf(t) == "" {
		// Such a type is decoded by its kind, which may or may not fit what the method writes.
		if zero := encodeZero(t); zero == nil || rpc.Decode(zero, reflect.New(t).Interface()) != nil {
			return fmt.Errorf("%s has %s but no method that decodes it, so it could not be read again", path, method)
		}
	}
	return nil
}

// dataFields returns a struct's fields except blank, zero-size, mutex and "-"-tagged ones.
func dataFields(t reflect.Type) (fields []reflect.StructField) {
	for f := range t.Fields() {
		if f.Name != "_" && f.Type.Size() > 0 && tagOf(f) != "-" && !pack.IsLock(f.Type) {
			fields = append(fields, f)
		}
	}
	return fields
}

func tagOf(f reflect.StructField) string { return cmp.Or(f.Tag.Get("msgpack"), f.Tag.Get("json")) }

func pointee(t reflect.Type) reflect.Type {
	if t.Kind() == reflect.Pointer {
		return t.Elem()
	}
	return t
}

// encodeZero returns the encoding of the zero value of t, or nil if there is none.
func encodeZero(t reflect.Type) []byte {
	b, _ := rpc.Encode(nil, reflect.New(t).Interface())
	return b
}

// encoderOf returns the name of the method by which a type is encoded, or "".
func encoderOf(t reflect.Type) string {
	return methodOf(t, "EncodeMsgpack", "MarshalMsgpack", "MarshalBinary", "MarshalText")
}

func decoderOf(t reflect.Type) string {
	return methodOf(t, "DecodeMsgpack", "UnmarshalMsgpack", "UnmarshalBinary", "UnmarshalText")
}

// methodOf returns the first of the methods that t or a pointer to it has, or "".
func methodOf(t reflect.Type, names ...string) string {
	for _, name := range names {
		if _, ok := reflect.PointerTo(t).MethodByName(name); ok {
			return name
		}
	}
	return ""
}
