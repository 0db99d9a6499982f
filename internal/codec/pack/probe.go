package pack

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"
)

// A struct may keep its data in fields that we do not encode, and rely on methods that we do not call, as resource.Quantity
// of Kubernetes does with MarshalJSON. But such fields may also be a mere cache, and reflection does not tell. So this file
// looks for a proof: a value that the type's own decoder returns, and whose own encoding changes without those fields.

// ownEncoding holds a value's own encoder and decoder, such as its MarshalJSON and UnmarshalJSON.
type ownEncoding struct {
	name   string // of the encoder
	encode func() ([]byte, error)
	decode func([]byte) error
}

// ownEncodingOf returns the encoding of an addressable value, or nil.
func ownEncodingOf(v reflect.Value) *ownEncoding {
	switch m := v.Addr().Interface().(type) {
	case interface {
		MarshalJSON() ([]byte, error)
		UnmarshalJSON([]byte) error
	}:
		return &ownEncoding{"MarshalJSON", m.MarshalJSON, m.UnmarshalJSON}
	case interface {
		GobEncode() ([]byte, error)
		GobDecode([]byte) error
	}:
		return &ownEncoding{"GobEncode", m.GobEncode, m.GobDecode}
	case interface {
		MarshalCBOR() ([]byte, error)
		UnmarshalCBOR([]byte) error
	}:
		return &ownEncoding{"MarshalCBOR", m.MarshalCBOR, m.UnmarshalCBOR}
	case interface {
		Marshal() ([]byte, error)
		Unmarshal([]byte) error
	}:
		return &ownEncoding{"Marshal", m.Marshal, m.Unmarshal}
	}
	return nil
}

// checkHiddenData refuses a struct if a sample loses data without its hidden fields.
func (c *compiler) checkHiddenData(t reflect.Type) error {
	if c.asStruct != nil {
		return nil
	}
	hidden := c.hiddenFields(t, nil)
	if len(hidden) == 0 {
		return nil
	}
	own := ownEncodingOf(reflect.New(t).Elem())
	if own == nil || isActive(t) {
		return nil
	}
	if !slices.ContainsFunc(samplesOf(t, hidden), func(sample reflect.Value) bool { return c.losesData(sample, hidden) }) {
		return nil
	}
	remedy := fmt.Sprintf("pass functions that use %s to msgpack.Register, and call rpc.RegisterType[%v]()", own.name, t)
	if own.name == "MarshalJSON" {
		remedy = fmt.Sprintf("call rpc.RegisterJSON[%v]()", t)
	}
	return fmt.Errorf("%v (from %s) has data that only its %s encodes, so that data would be lost; %s before you declare this "+
		"(for a package variable, in the init function of a package that you import)", t, t.PkgPath(), own.name, remedy)
}

// hiddenFields returns the index paths of the fields that are not encoded, in t and in the plain structs that it contains.
// The tag msgpack:"-" says that a loss is intended, and "XXX_" marks the bookkeeping of old protobuf generators.
func (c *compiler) hiddenFields(t reflect.Type, path []int) (hidden [][]int) {
	for f := range t.Fields() {
		index := slices.Concat(path, f.Index)
		switch _, skip, _ := c.tag(f); {
		case f.Tag.Get(c.types.cfg.Tag) == "-", strings.HasPrefix(f.Name, "XXX_"), f.Type.Size() == 0, isHandle(f.Type):
		case skip, !f.IsExported() && !(f.Anonymous && indirect(f.Type).Kind() == reflect.Struct):
			hidden = append(hidden, index)
		case f.Type.Kind() == reflect.Struct && !c.encodesItself(f.Type) && ownEncodingOf(reflect.New(f.Type).Elem()) == nil:
			hidden = append(hidden, c.hiddenFields(f.Type, index)...)
		}
	}
	return hidden
}

func indirect(t reflect.Type) reflect.Type {
	if t.Kind() == reflect.Pointer {
		return t.Elem()
	}
	return t
}

// isHandle reports whether arbitrary contents of t could block or crash the process.
func isHandle(t reflect.Type) bool {
	return slices.Contains([]string{"sync", "os", "reflect", "unique", "weak"}, indirect(t).PkgPath())
}

// isActive reports whether a struct has a channel, on which the methods of a sample could wait for ever.
func isActive(t reflect.Type) bool {
	for f := range t.Fields() {
		if f.Type.Kind() == reflect.Chan {
			return true
		}
	}
	return false
}

// maxSampleBytes limits each allocation of a sample. A pointer to a huge array may stand for a mapped file.
const maxSampleBytes = 4 << 10

// samplesOf returns a value with all fields set, and one for each hidden field alone. Some may be invalid.
func samplesOf(t reflect.Type, hidden [][]int) (samples []reflect.Value) {
	const depth = 4
	for _, index := range append([][]int{nil}, hidden...) {
		v := reflect.New(t).Elem()
		setToOne(v.FieldByIndex(index), depth)
		samples = append(samples, v)
	}
	return samples
}

// settable gives access to a field even if it is unexported.
func settable(v reflect.Value) reflect.Value {
	return reflect.NewAt(v.Type(), v.Addr().UnsafePointer()).Elem()
}

// setToOne sets an addressable value to 1 or its like, which most parsers accept.
func setToOne(v reflect.Value, depth int) {
	v = settable(v)
	t := v.Type()
	filled := func(t reflect.Type) reflect.Value {
		elem := reflect.New(t).Elem()
		setToOne(elem, depth-1)
		return elem
	}
	switch kind := t.Kind(); {
	case depth < 0 || isHandle(t) || kind == reflect.Uintptr || kind == reflect.Struct && isActive(t):
	case (kind == reflect.Pointer || kind == reflect.Slice || kind == reflect.Map) && t.Elem().Size() > maxSampleBytes:
	case t == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Unix(1e9, 0).UTC()))
	case v.CanInt() || v.CanUint() || v.CanFloat():
		v.Set(reflect.ValueOf(1).Convert(t))
	case reflect.TypeFor[string]().ConvertibleTo(t): // also bytes, and any
		v.Set(reflect.ValueOf("1").Convert(t))
	case kind == reflect.Bool:
		v.SetBool(true)
	case kind == reflect.Pointer:
		v.Set(filled(t.Elem()).Addr())
	case kind == reflect.Slice:
		v.Set(reflect.Append(v, filled(t.Elem())))
	case kind == reflect.Array && t.Len() > 0:
		setToOne(v.Index(0), depth-1)
	case kind == reflect.Map:
		v.Set(reflect.MakeMap(t))
		v.SetMapIndex(filled(t.Key()), filled(t.Elem()))
	case kind == reflect.Struct:
		for i := range t.NumField() {
			setToOne(v.Field(i), depth-1)
		}
	}
}

// losesData reports whether zeroing the hidden fields changes a decoded sample's own encoding.
func (c *compiler) losesData(sample reflect.Value, hidden [][]int) (loses bool) {
	defer func() { _ = recover() }() // The sample is invalid, or the value is unusable without its hidden fields.
	text, err := ownEncodingOf(sample).encode()
	v := reflect.New(sample.Type()).Elem()
	own := ownEncodingOf(v)
	if err != nil || own.decode(text) != nil {
		return false
	}
	whole, err := own.sortedBytes()
	if again, _ := own.sortedBytes(); err != nil || !bytes.Equal(whole, again) {
		return false
	}
	sent := c.registeredBytes(v)
	for _, index := range hidden {
		settable(v.FieldByIndex(index)).SetZero()
	}
	if !bytes.Equal(sent, c.registeredBytes(v)) {
		return false
	}
	loses = true // also if the next line panics
	rest, err := own.sortedBytes()
	return err != nil || !bytes.Equal(whole, rest)
}

// sortedBytes returns what is equal for two encodings that differ only in spaces, quotes or the order of a map.
func (f *ownEncoding) sortedBytes() ([]byte, error) {
	b, err := f.encode()
	return slices.DeleteFunc(slices.Sorted(slices.Values(b)), func(c byte) bool { return c == ' ' || c == '"' }), err
}

// registeredBytes returns nil unless v's type is registered. A registration without functions loses the same fields.
func (c *compiler) registeredBytes(v reflect.Value) (b []byte) {
	if c.isRegistered(v.Type()) {
		b, _ = c.types.cfg.Library.Append(nil, v, Bounds{Size: 1 << 20, Depth: c.types.cfg.MaxDepth, Sorted: true})
	}
	return b
}
