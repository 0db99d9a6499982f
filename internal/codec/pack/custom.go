package pack

import (
	"encoding"
	"fmt"
	"reflect"
	"time"
	"unsafe"

	"github.com/meshnode/meshnode/internal/codec/wire"
)

// way is how a type encodes or decodes itself. It is not a function, because the arguments of a
// function value escape to the heap.
type way uint8

const (
	byKind    way = iota // by its kind, without code of its own
	byLibrary            // by code that the library calls
	byBinary             // by methods of package encoding
	byText
	byEither // for decoding: strings as text, everything else as binary
)

// own describes how a type encodes and decodes itself.
type own struct {
	encode, decode way
	under          *node // the plan for its kind; nil if that kind cannot be encoded
}

// ownOf returns how t encodes itself, or nil if it does not. Methods for the msgpack library take
// precedence over those of package encoding, as in the library itself.
func (c *compiler) ownOf(t reflect.Type) *own {
	if k := t.Kind(); k == reflect.Interface || k == reflect.Pointer || t == reflect.TypeFor[time.Time]() {
		return nil
	}
	if lib := c.types.cfg.Library; lib != nil {
		encodes, decodes := lib.Methods(t)
		if encodes || decodes {
			var o own
			if encodes {
				o.encode = byLibrary
			}
			if decodes {
				o.decode = byLibrary
			}
			o.standard(t)
			return &o
		}
		if !c.trusting && lib.Registered(t) {
			return byItself()
		}
	}
	var o own
	o.standard(t)
	if o.encode == byKind && o.decode == byKind {
		return nil
	}
	return &o
}

// byItself returns the own of types that are registered with the library.
func byItself() *own { return &own{encode: byLibrary, decode: byLibrary} }

// registered reports whether t is registered with the library.
func (c *compiler) registered(t reflect.Type) bool {
	k := t.Kind()
	return c.types.cfg.Library != nil && k != reflect.Interface && k != reflect.Pointer && c.types.cfg.Library.Registered(t)
}

// encodesItself reports whether an embedded struct is encoded as one value, not as a set of fields.
func (c *compiler) encodesItself(t reflect.Type) bool {
	return t == reflect.TypeFor[time.Time]() || c.ownOf(t) != nil
}

// standard adds the methods of package encoding for each direction that has no other method.
func (o *own) standard(t reflect.Type) {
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
		binary, text := p.Implements(reflect.TypeFor[encoding.BinaryUnmarshaler]()), p.Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
		switch {
		case binary && text:
			o.decode = byEither
		case binary:
			o.decode = byBinary
		case text:
			o.decode = byText
		}
	}
}

// nilValue reports whether p points to a nil map, channel, func or slice.
func (n *node) nilValue(p unsafe.Pointer) bool {
	switch n.typ.Kind() {
	case reflect.Map, reflect.Chan, reflect.Func, reflect.Slice:
		return *(*unsafe.Pointer)(p) == nil
	}
	return false
}

// methods encodes a value by its methods of package encoding.
func (w *writer) methods(how way, v any) error {
	if how == byBinary {
		b, err := v.(encoding.BinaryMarshaler).MarshalBinary()
		if err == nil {
			w.dst = append(appendBinHead(w.dst, len(b)), b...)
		}
		return err
	}
	b, err := v.(encoding.TextMarshaler).MarshalText()
	if err == nil {
		w.dst = wire.AppendStr(w.dst, unsafe.String(unsafe.SliceData(b), len(b)))
	}
	return err
}

// methods decodes a value by its methods of package encoding. A type with both methods gets strings
// as text and everything else as binary. A type with only one method gets either.
func (r *reader) methods(how way, v any) error {
	str := false
	if r.pos < len(r.buf) {
		c := r.buf[r.pos]
		str = c >= 0xa0 && c < 0xc0 || c >= 0xd9 && c <= 0xdb
	}
	b, err := r.text()
	if err != nil {
		return err
	}
	if how == byText || how == byEither && str {
		return v.(encoding.TextUnmarshaler).UnmarshalText(b)
	}
	return v.(encoding.BinaryUnmarshaler).UnmarshalBinary(b)
}

// encodeOwn encodes a value of a type that encodes itself. nil stays nil.
func (w *writer) encodeOwn(n *node, p unsafe.Pointer) error {
	switch how := n.own.encode; {
	case n.nilValue(p):
		w.dst = append(w.dst, 0xc0)
		return nil
	case how == byLibrary:
		out, err := w.types.cfg.Library.Append(w.dst, reflect.NewAt(n.typ, p).Elem(), Bounds{
			Size: w.end - len(w.dst), Depth: w.maxDepth - w.depth, Sorted: w.sorted,
		})
		if err == nil {
			w.dst = out
		}
		return err
	case how != byKind:
		return w.methods(how, reflect.NewAt(n.typ, p).Interface())
	case n.own.under != nil:
		return w.value(n.own.under, p)
	}
	return fmt.Errorf("%v can be decoded only", n.typ)
}

// decodeOwn decodes a value of a type that decodes itself. nil becomes the zero value.
func (r *reader) decodeOwn(n *node, p unsafe.Pointer) error {
	r.own = r.pos
	if r.pos < len(r.buf) && r.buf[r.pos] == 0xc0 {
		r.pos++
		reflect.NewAt(n.typ, p).Elem().SetZero()
		return nil
	}
	switch how := n.own.decode; {
	case how == byLibrary:
		b, err := r.one()
		if err != nil {
			return err
		}
		return r.types.cfg.Library.Decode(b, reflect.NewAt(n.typ, p).Elem())
	case how != byKind:
		return r.methods(how, reflect.NewAt(n.typ, p).Interface())
	case n.own.under != nil:
		return r.decode(n.own.under, p)
	}
	return fmt.Errorf("%v can be encoded only", n.typ)
}

// one skips one value of any kind and returns its bytes.
func (r *reader) one() ([]byte, error) {
	from := r.pos
	if err := r.skip(); err != nil {
		return nil, err
	}
	return r.buf[from:r.pos], nil
}
