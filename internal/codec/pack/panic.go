package pack

import (
	"reflect"
	"unsafe"

	"github.com/meshnode/meshnode/transport/wire"
)

// PanicError is a panic in user code that encodes or decodes a value.
type PanicError struct{ Value any }

// Error implements error. It omits Value, whose methods may panic too.
func (e *PanicError) Error() string { return "its own code panicked" }

// guarded is writer.value for types that run user code. It converts a panic into an error.
func (w *writer) guarded(n *node, p unsafe.Pointer) (err error) {
	defer w.recoverPanic(n.typ, len(w.dst), &err)
	return w.value(n, p)
}

// guardedAny is guarded for a value of any type.
func (w *writer) guardedAny(v any) (err error) {
	defer w.recoverPanic(reflect.TypeOf(v), len(w.dst), &err)
	return w.any(v)
}

// recoverPanic converts a panic into *err, with the path of the failing field. w.dst[from:] is the
// partial encoding of a value of type t.
func (w *writer) recoverPanic(t reflect.Type, from int, err *error) {
	if p := recover(); p != nil {
		known, _ := w.types.nodes.Load(t)
		n, _ := known.(*node)
		*err = n.locate(w.dst[from:], &PanicError{p})
	}
}

// guarded is reader.decode for types that run user code. It converts a panic into an error.
func (r *reader) guarded(n *node, p unsafe.Pointer) (err error) {
	defer r.recoverPanic(n, &err)
	return r.decode(n, p)
}

func (r *reader) recoverPanic(n *node, err *error) {
	if p := recover(); p != nil {
		*err = n.locate(r.buf[:r.customPos], &PanicError{p})
	}
}

// locate adds to err the path of the value that follows b, a truncated encoding of n's type. n may
// be nil. The path is reconstructed only after a panic, so that encoding and decoding need not
// track it.
func (n *node) locate(b []byte, err error) error {
	for n != nil && (n.op == opPointer || n.op == opCustom) {
		if n.op == opCustom {
			n = n.custom.under
		} else {
			n = n.elem
		}
	}
	head := containerHeaderLen(b)
	if head == 0 || head > len(b) {
		return err
	}
	isMap := isMap(b[0])
	b = b[head:]
	count, last := 0, []byte(nil) // complete values in b, and the last of them
	for len(b) > 0 {
		size, bad := wire.Skip(b, wire.MaxDepth)
		if bad != nil {
			break
		}
		last = b[:size]
		b = b[size:]
		count++
	}
	switch {
	case isMap && count%2 == 0:
		return at(err, "[key]")
	case isMap:
		return n.locateEntry(last, b, err)
	case n != nil && n.op == opStruct && count < len(n.fields):
		f := &n.fields[count]
		return atField(f.locate(b, err), f.name)
	case n == nil:
		return atIndex(n.locate(b, err), count)
	}
	return atIndex(n.elem.locate(b, err), count)
}

// locateEntry is locate for the value of a struct field or map entry, given its encoded key.
func (n *node) locateEntry(key, b []byte, err error) error {
	r := reader{buf: key, maxDepth: wire.MaxDepth, budget: allowance(len(key))}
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
	if containerHeaderLen(key) > 0 || isExt(key[0]) {
		return at(elem.locate(b, err), "[key]")
	}
	k, _ := r.anyKey()
	return atKey(elem.locate(b, err), k)
}

// containerHeaderLen returns the header length of the array or map that b begins with, and 0 for
// other values.
func containerHeaderLen(b []byte) int {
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
