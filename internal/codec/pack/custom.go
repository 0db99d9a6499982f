package pack

import (
	"cmp"
	"encoding"
	"fmt"
	"reflect"
	"slices"
	"time"
	"unsafe"

	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"github.com/meshnode/meshnode/internal/codec/protobridge"
	"github.com/meshnode/meshnode/transport/wire"
)

// mechanism selects how a type is encoded or decoded. It is an enum and not a function, because the
// arguments of a function value escape to the heap.
type mechanism uint8

const (
	byKind    mechanism = iota // by its reflect.Kind, without custom code
	byLibrary                  // by code that the library calls
	byBinary                   // by methods of package encoding
	byText
	byEither // for decoding: strings as text, everything else as binary
	byProtobuf
	verbatim // for Raw
)

// Raw is one encoded value, which must be valid, or is empty. Unlike every other type it keeps a decoded nil, so a
// field with omitempty tells that from an absent value.
type Raw []byte

// customCodec describes a type with custom marshalling in at least one direction.
type customCodec struct {
	encode, decode mechanism
	under          *node // the plan for its kind; nil if that kind cannot be encoded
	refusal        error // why its values must not be encoded; usually nil
	mayKeepInput   bool  // a value has room for the argument of its UnmarshalBinary or UnmarshalText
}

// customCodecOf returns the custom marshalling of t, or nil if it has none. Methods for the msgpack
// library take precedence over those of package encoding, as in the library itself.
func (c *compiler) customCodecOf(t reflect.Type) *customCodec {
	if hasFixedEncoding(t) {
		return nil
	}
	if t == reflect.TypeFor[Raw]() {
		return &customCodec{encode: verbatim, decode: verbatim}
	}
	if c.isRegistered(t) {
		return &customCodec{encode: byLibrary, decode: byLibrary}
	}
	var o customCodec
	if lib := c.types.cfg.Library; lib != nil {
		encodes, decodes := lib.Methods(t)
		if encodes {
			o.encode = byLibrary
		}
		if decodes {
			o.decode = byLibrary
		}
	}
	o.addStdMethods(t)
	switch {
	case o.encode != byKind || o.decode != byKind:
		return &o
	case protobridge.Linked != nil && (protobridge.IsMessage(t) || c.needsProtobuf(t)):
		return &customCodec{encode: byProtobuf, decode: byProtobuf}
	}
	return nil
}

// encodesItself reports whether an embedded struct is encoded as one value, not as a set of fields.
func (c *compiler) encodesItself(t reflect.Type) bool {
	return t == reflect.TypeFor[time.Time]() || c.customCodecOf(t) != nil || protobridge.IsMessage(t)
}

// addStdMethods adds the methods of package encoding for each direction that has no other method.
func (o *customCodec) addStdMethods(t reflect.Type) {
	p := reflect.PointerTo(t)
	if o.encode == byKind {
		switch {
		case p.Implements(reflect.TypeFor[encoding.BinaryMarshaler]()):
			o.encode = byBinary
		case p.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
			o.encode = byText
		}
	}
	if o.decode == byKind {
		binary := p.Implements(reflect.TypeFor[encoding.BinaryUnmarshaler]())
		text := p.Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
		switch {
		case binary && text:
			o.decode = byEither
		case binary:
			o.decode = byBinary
		case text:
			o.decode = byText
		}
		o.mayKeepInput = (binary || text) && canHoldBytes(t, map[reflect.Type]bool{})
	}
}

// canHoldBytes reports whether a value of t can refer to a []byte. Identifiers, addresses and big numbers usually cannot.
func canHoldBytes(t reflect.Type, visited map[reflect.Type]bool) bool {
	if visited[t] {
		return false
	}
	visited[t] = true
	switch t.Kind() {
	case reflect.Interface, reflect.Func, reflect.UnsafePointer:
		return true
	case reflect.Slice, reflect.Pointer:
		return isBytes(t.Elem()) || canHoldBytes(t.Elem(), visited)
	case reflect.Array, reflect.Chan, reflect.Map:
		return canHoldBytes(t.Elem(), visited)
	case reflect.Struct:
		for field := range t.Fields() {
			if canHoldBytes(field.Type, visited) {
				return true
			}
		}
	}
	return false
}

// isBytes reports whether t is a byte or an array of bytes, so that a pointer to it can point into a []byte.
func isBytes(t reflect.Type) bool {
	return t.Kind() == reflect.Uint8 || t.Kind() == reflect.Array && isBytes(t.Elem())
}

// nilValue reports whether p points to a nil map, channel, func or slice.
func (n *node) nilValue(p unsafe.Pointer) bool {
	switch n.typ.Kind() {
	case reflect.Map, reflect.Chan, reflect.Func, reflect.Slice:
		return *(*unsafe.Pointer)(p) == nil
	}
	return false
}

// methods encodes v with MarshalBinary or MarshalText.
func (w *writer) methods(how mechanism, v any) error {
	if how == byBinary {
		b, err := v.(encoding.BinaryMarshaler).MarshalBinary()
		if err == nil {
			w.dst = wire.AppendBin(w.dst, clip(b, w.dst, w.end))
		}
		return err
	}
	b, err := v.(encoding.TextMarshaler).MarshalText()
	if err == nil {
		w.dst = appendString(w.dst, unsafe.String(unsafe.SliceData(b), len(b)), w.end)
	}
	return err
}

// methods decodes into v with UnmarshalText or UnmarshalBinary. If v has both, strings go to
// UnmarshalText and everything else to UnmarshalBinary.
func (r *reader) methods(codec *customCodec, v any) error {
	str := false
	if r.pos < len(r.buf) {
		c := r.buf[r.pos]
		str = c >= 0xa0 && c < 0xc0 || c >= 0xd9 && c <= 0xdb
	}
	b, err := r.text()
	if err != nil {
		return err
	}
	if codec.mayKeepInput && len(b) > 0 {
		b = r.clone(b)
	}
	b = slices.Clip(b) // An append to an empty argument must not reach the input either.
	if how := codec.decode; how == byText || how == byEither && str {
		return v.(encoding.TextUnmarshaler).UnmarshalText(b)
	}
	return v.(encoding.BinaryUnmarshaler).UnmarshalBinary(b)
}

// encodeCustom encodes a value with its type's custom encoder, or else by its kind. nil stays nil.
func (w *writer) encodeCustom(n *node, p unsafe.Pointer) error {
	switch how := n.custom.encode; {
	case n.custom.refusal != nil:
		return n.custom.refusal
	case n.nilValue(p), how == verbatim && len(*(*Raw)(p)) == 0:
		w.dst = append(w.dst, 0xc0)
		return nil
	case how == verbatim && len(*(*Raw)(p)) > w.end-len(w.dst):
		return wire.ErrTooLarge
	case how == verbatim:
		w.dst = append(w.dst, *(*Raw)(p)...)
		return nil
	case how == byLibrary:
		out, err := w.types.cfg.Library.Append(w.dst, reflect.NewAt(n.typ, p).Elem(), Bounds{
			Size: w.end - len(w.dst), Depth: w.maxDepth - w.depth, Sorted: w.sorted,
		})
		if err == nil {
			w.dst = out
		}
		return err
	case how == byProtobuf:
		out, err := protobridge.Linked.Append(w.dst, reflect.NewAt(n.typ, p).Interface(), w.end-len(w.dst), w.sorted)
		if err == nil {
			w.dst = out
		}
		return err
	case how != byKind:
		return w.methods(how, reflect.NewAt(n.typ, p).Interface())
	case n.custom.under != nil:
		return w.value(n.custom.under, p)
	}
	return fmt.Errorf("%v can be decoded only", n.typ)
}

// decodeCustom decodes with the type's custom decoder, or else by kind. nil becomes the zero value.
func (r *reader) decodeCustom(n *node, p unsafe.Pointer) error {
	r.customPos = r.pos
	if n.custom.decode == verbatim {
		b, err := r.rawValue()
		*(*Raw)(p) = append(Raw(nil), b...)
		return err
	}
	if r.pos < len(r.buf) && r.buf[r.pos] == 0xc0 {
		r.pos++
		reflect.NewAt(n.typ, p).Elem().SetZero()
		return nil
	}
	switch how := n.custom.decode; {
	case how == byLibrary:
		b, err := r.rawValue()
		if err != nil {
			return err
		}
		if r.rules&FromJSON != 0 {
			return r.types.libraryFromJSON(b, reflect.NewAt(n.typ, p).Elem())
		}
		return r.types.cfg.Library.Decode(b, reflect.NewAt(n.typ, p).Elem())
	case how == byBinary && r.atJSONString():
		return r.binaryFromJSON(reflect.NewAt(n.typ, p))
	case how == byEither && n.custom.encode == byBinary && r.atJSONString():
		return r.textOrBinaryFromJSON(n.custom, reflect.NewAt(n.typ, p))
	case how == byProtobuf && r.atJSONString():
		return r.protobufFromJSON(n, p)
	case how == byProtobuf && n.custom.under != nil && r.pos < len(r.buf) && !msgpcode.IsBin(r.buf[r.pos]):
		return r.decode(n.custom.under, p)
	case how == byProtobuf:
		b, err := r.rawValue()
		if err != nil {
			return err
		}
		message := reflect.NewAt(n.typ, p).Interface()
		size, err := protobridge.Linked.Estimate(b, message)
		if err = cmp.Or(err, r.reserve(size, 1)); err != nil {
			return err
		}
		return protobridge.Linked.Decode(b, message)
	case how != byKind:
		return r.methods(n.custom, reflect.NewAt(n.typ, p).Interface())
	case n.custom.under != nil:
		return r.decode(n.custom.under, p)
	}
	return fmt.Errorf("%v can be encoded only", n.typ)
}

// rawValue consumes one value of any kind and returns its encoding.
func (r *reader) rawValue() ([]byte, error) {
	from := r.pos
	if err := r.skip(); err != nil {
		return nil, err
	}
	return r.buf[from:r.pos], nil
}
