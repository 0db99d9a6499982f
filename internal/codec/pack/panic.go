package pack

import (
	"reflect"
	"unsafe"

	"github.com/meshnode/meshnode/internal/codec/wire"
)

// PanicError is a panic in code of the program's that encodes or decodes a value.
type PanicError struct{ Value any }

// Error implements error. It leaves Value out, whose own methods may panic.
func (e *PanicError) Error() string { return "its own code panicked" }

// guarded is value for types with code of the program's, whose panic becomes an error.
func (w *writer) guarded(n *node, p unsafe.Pointer) (err error) {
	defer w.caught(n.typ, len(w.dst), &err)
	return w.value(n, p)
}

// guardedAny is guarded for a value of any type.
func (w *writer) guardedAny(v any) (err error) {
	defer w.caught(reflect.TypeOf(v), len(w.dst), &err)
	return w.any(v)
}

// caught puts a panic into err. The encoding of a value of type t begins at from, and ends where
// the panic came.
func (w *writer) caught(t reflect.Type, from int, err *error) {
	if p := recover(); p != nil {
		known, _ := w.types.nodes.Load(t)
		n, _ := known.(*node)
		*err = n.locate(w.dst[from:], &PanicError{p})
	}
}

// guarded is decode for types with code of the program's, whose panic becomes an error.
func (r *reader) guarded(n *node, p unsafe.Pointer) (err error) {
	defer r.caught(n, &err)
	return r.decode(n, p)
}

func (r *reader) caught(n *node, err *error) {
	if p := recover(); p != nil {
		*err = n.locate(r.buf[:r.own], &PanicError{p})
	}
}

// locate adds to err the path of the value that comes behind b, the beginning of an encoded value.
// n is the plan of its type, or nil. The place is looked for only after a panic, so that encoding
// and decoding need not keep track of it.
func (n *node) locate(b []byte, err error) error {
	for n != nil && (n.op == opPointer || n.op == opOwn) {
		if n.op == opOwn {
			n = n.own.under
		} else {
			n = n.elem
		}
	}
	head := headOf(b)
	if head == 0 || head > len(b) {
		return err
	}
	isMap := isMap(b[0])
	b = b[head:]
	count, last := 0, []byte(nil) // values that are whole
	for len(b) > 0 {
		size, bad := wire.Skip(b, wire.MaxDepth)
		if bad != nil {
			break
		}
		last, b, count = b[:size], b[size:], count+1
	}
	switch {
	case isMap && count%2 == 0:
		return at(err, "[key]")
	case isMap:
		return n.locateBehind(last, b, err)
	case n != nil && n.op == opStruct && count < len(n.fields):
		f := &n.fields[count]
		return atField(f.locate(b, err), f.name)
	case n == nil:
		return atIndex(n.locate(b, err), count)
	}
	return atIndex(n.elem.locate(b, err), count)
}

// locateBehind is locate for the value of a field or a map's key, which is encoded.
func (n *node) locateBehind(key, b []byte, err error) error {
	r := reader{buf: key, maxDepth: wire.MaxDepth, left: allowance(len(key))}
	if n != nil && n.op == opStruct {
		name, _ := r.text()
		if i := n.find(name); i >= 0 {
			return atField(n.fields[i].locate(b, err), n.fields[i].name)
		}
		return err
	}
	var elem *node
	if n != nil {
		elem = n.elem
	}
	if headOf(key) > 0 || isExt(key[0]) {
		return at(elem.locate(b, err), "[key]")
	}
	k, _ := r.anyKey()
	return atKey(elem.locate(b, err), k)
}

// headOf returns the length of the head of an array or map, 0 for other values.
func headOf(b []byte) int {
	if len(b) == 0 {
		return 0
	}
	switch c := b[0]; {
	case c >= 0x80 && c < 0xa0:
		return 1
	case c == 0xdc || c == 0xde:
		return 3
	case c == 0xdd || c == 0xdf:
		return 5
	}
	return 0
}
