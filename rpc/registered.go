package rpc

import (
	"bytes"
	"cmp"
	"encoding"
	"errors"
	"reflect"
	"slices"

	"github.com/vmihailenco/msgpack/v5"
)

// Registered implements pack.Library. The library cannot be asked which types are registered, so
// Registered checks whether it treats a zero value of t differently from that of an identical
// unnamed type.
func (library) Registered(t reflect.Type) bool {
	if hasMarshaler(t) {
		return probe(t) != marshalled(t)
	}
	if isRecursive(t, map[reflect.Type]bool{}) {
		return false
	}
	plain, ok := unnamedLike(t)
	switch {
	case !ok: // the library encodes a struct as an array only if t is not registered
		head, _ := encodeZero(t, true) // the header is written even if a field fails
		return head == "" || (head[0] < 0x90 || head[0] >= 0xa0) && head[0] != 0xdc && head[0] != 0xdd
	case plain == t:
		return false
	}
	if probe(t) != probe(plain) {
		return true
	}
	// The probes are an integer, nil, a boolean, a map, an array and a string.
	return !hasUnmarshaler(t) && slices.ContainsFunc([]byte{0x01, 0xc0, 0xc2, 0x80, 0x90, 0xa0}, func(b byte) bool {
		return accepts(t, b) != accepts(plain, b)
	})
}

// accepts reports whether the library decodes the one-byte value b into a t.
func accepts(t reflect.Type, b byte) bool {
	defer func() { _ = recover() }() // registered functions may panic
	d := msgpack.NewDecoder(bytes.NewReader([]byte{b}))
	d.SetCustomStructTag(fallbackTag)
	return d.DecodeValue(reflect.New(t).Elem()) == nil
}

// unencodable stands for the encoding of a value that has none. msgpack never uses this byte.
const unencodable = "\xc1"

// maxProbeBytes is how many bytes of a value's encoding are compared.
const maxProbeBytes = 4 << 10

type limitedWriter struct{ buf []byte }

var errProbeLimit = errors.New("probe limit reached")

func (s *limitedWriter) Write(b []byte) (int, error) {
	if len(s.buf)+len(b) > maxProbeBytes {
		return 0, errProbeLimit
	}
	s.buf = append(s.buf, b...)
	return len(b), nil
}

// isRecursive reports whether the library would overflow the stack on a zero value of t, because t
// contains a struct that embeds a pointer to itself or a pointer type that points to itself. onPath
// holds the visited types, and is true for the ancestors of t.
func isRecursive(t reflect.Type, onPath map[reflect.Type]bool) bool {
	if active, seen := onPath[t]; seen {
		return active
	}
	onPath[t] = true
	defer func() { onPath[t] = false }()
	switch t.Kind() {
	case reflect.Pointer:
		return t.Elem().Kind() == reflect.Pointer && isRecursive(t.Elem(), onPath)
	case reflect.Array:
		return isRecursive(t.Elem(), onPath)
	case reflect.Struct:
		for f := range t.Fields() {
			if f.Anonymous && f.Type.Kind() == reflect.Pointer {
				f.Type = f.Type.Elem()
			}
			if (f.Anonymous || f.IsExported()) && isRecursive(f.Type, onPath) {
				return true
			}
		}
	}
	return false
}

// probe returns the library's encoding of a zero value of t, or unencodable.
func probe(t reflect.Type) string {
	encoded, failure := encodeZero(t, false)
	return cmp.Or(failure, encoded)
}

// encodeZero returns what the library writes for a zero value of t, up to a failure. If arrays is
// set, the library encodes structs as arrays.
func encodeZero(t reflect.Type, arrays bool) (encoded, failure string) {
	var s limitedWriter
	defer func() {
		if p := recover(); p != nil { // registered functions may panic
			encoded, failure = string(s.buf), unencodable
		}
	}()
	e := msgpack.NewEncoder(&s)
	e.UseCompactInts(true)
	e.UseArrayEncodedStructs(arrays)
	e.SetCustomStructTag(fallbackTag)
	if err := e.EncodeValue(reflect.New(t).Elem()); err != nil && !errors.Is(err, errProbeLimit) {
		failure = unencodable
	}
	return string(s.buf), failure
}

// hasMarshaler reports whether t implements a marshaler interface of package encoding.
func hasMarshaler(t reflect.Type) bool {
	p := reflect.PointerTo(t)
	return p.Implements(reflect.TypeFor[encoding.BinaryMarshaler]()) || p.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

func hasUnmarshaler(t reflect.Type) bool {
	p := reflect.PointerTo(t)
	return p.Implements(reflect.TypeFor[encoding.BinaryUnmarshaler]()) || p.Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
}

// marshalled returns the encoding that the library produces for a type with such methods if the
// type is not registered.
func marshalled(t reflect.Type) (encoded string) {
	defer func() {
		if p := recover(); p != nil {
			encoded = unencodable
		}
	}()
	v := reflect.New(t)
	if k := t.Kind(); (k == reflect.Map || k == reflect.Slice || k == reflect.Func || k == reflect.Chan) && v.Elem().IsNil() {
		return "\xc0"
	}
	var b []byte
	var err error
	if m, ok := v.Interface().(encoding.BinaryMarshaler); ok {
		b, err = m.MarshalBinary()
	} else {
		b, err = v.Interface().(encoding.TextMarshaler).MarshalText()
	}
	if err != nil {
		return unencodable
	}
	return binOf(b)
}

// binOf returns b as the library encodes it.
func binOf(b []byte) string {
	var s limitedWriter
	_ = msgpack.NewEncoder(&s).EncodeBytes(b) // bytes beyond maxProbeBytes are missing here as in probe
	return string(s.buf)
}

// unnamedLike returns an unnamed type with t's structure, which therefore is not registered. It
// returns false for structs that reflect cannot recreate.
func unnamedLike(t reflect.Type) (like reflect.Type, ok bool) {
	defer func() {
		if recover() != nil { // reflect cannot create every struct type
			like, ok = nil, false
		}
	}()
	switch t.Kind() {
	case reflect.Struct:
		var fields []reflect.StructField
		for i := range t.NumField() {
			f := t.Field(i)
			if f.Anonymous {
				return nil, false
			}
			if f.IsExported() || f.Name == "_msgpack" {
				f.Index, f.Offset = nil, 0
				fields = append(fields, f)
			}
		}
		return reflect.StructOf(fields), true
	case reflect.Slice:
		return reflect.SliceOf(t.Elem()), true
	case reflect.Array:
		return reflect.ArrayOf(t.Len(), t.Elem()), true
	case reflect.Map:
		return reflect.MapOf(t.Key(), t.Elem()), true
	case reflect.Chan:
		return reflect.ChanOf(t.ChanDir(), t.Elem()), true
	case reflect.Func:
		return reflect.TypeFor[func()](), true
	}
	return basicType(t.Kind()), true
}

func basicType(k reflect.Kind) reflect.Type {
	return map[reflect.Kind]reflect.Type{
		reflect.Bool: reflect.TypeFor[bool](), reflect.String: reflect.TypeFor[string](),
		reflect.Int: reflect.TypeFor[int](), reflect.Int8: reflect.TypeFor[int8](), reflect.Int16: reflect.TypeFor[int16](),
		reflect.Int32: reflect.TypeFor[int32](), reflect.Int64: reflect.TypeFor[int64](),
		reflect.Uint: reflect.TypeFor[uint](), reflect.Uint8: reflect.TypeFor[uint8](), reflect.Uint16: reflect.TypeFor[uint16](),
		reflect.Uint32: reflect.TypeFor[uint32](), reflect.Uint64: reflect.TypeFor[uint64](), reflect.Uintptr: reflect.TypeFor[uintptr](),
		reflect.Float32: reflect.TypeFor[float32](), reflect.Float64: reflect.TypeFor[float64](),
		reflect.Complex64: reflect.TypeFor[complex64](), reflect.Complex128: reflect.TypeFor[complex128](),
		reflect.UnsafePointer: reflect.TypeFor[complex128](), // the library supports neither
	}[k]
}
