package pack

import (
	"bytes"
	"errors"
	"reflect"
	"slices"
	"unsafe"

	"github.com/meshnode/meshnode/transport/wire"
)

// maxIndirections limits the pointers and interfaces followed on the way to a value. The depth
// limit is not enough, because pointers can form a cycle without any array or map.
const maxIndirections = 1 << 10

// writer encodes values of types that are not plain, and values whose maps must be sorted.
//
// Invariants: dst exceeds end by one value at most. depth is the number of open arrays and maps,
// not counting empty ones. It is at most maxDepth.
type writer struct {
	types        *Types
	dst          []byte
	end          int // the maximum length of dst
	depth        int
	maxDepth     int
	indirections int // pointers and interfaces followed on the way here
	sorted       bool
}

func (ts *Types) writer(dst []byte, b Bounds) writer {
	depth := ts.cfg.MaxDepth
	if b.Depth > 0 {
		depth = min(depth, b.Depth)
	}
	return writer{types: ts, dst: dst, end: len(dst) + b.Size, maxDepth: depth, sorted: b.Sorted}
}

// value appends the value that p points to.
func (w *writer) value(n *node, p unsafe.Pointer) error {
	if n.plain && w.depth+n.height <= w.maxDepth && !(w.sorted && n.maps) {
		w.dst = n.append(w.dst, p, w.end)
		return w.checkSize()
	}
	var err error
	switch n.op {
	case opStruct:
		err = w.structure(n, p)
	case opPointer:
		if to := *(*unsafe.Pointer)(p); to != nil {
			return w.follow(func() error { return w.value(n.elem, to) })
		}
		w.dst = append(w.dst, 0xc0)
	case opSlice:
		s := (*sliceHeader)(p)
		if s.data != nil {
			return w.elems(n, s.data, s.len)
		}
		w.dst = append(w.dst, 0xc0)
	case opArray:
		return w.elems(n, p, n.count)
	case opStrings:
		if err := w.open(len(*(*[]string)(p))); err != nil {
			return err
		}
		w.dst = n.append(w.dst, p, w.end)
		w.close(len(*(*[]string)(p)))
	case opStringMap, opMap:
		err = w.pairs(n, p)
	case opAny, opInterface, opError:
		err = w.iface(n, p)
	case opCustom:
		err = w.encodeCustom(n, p)
	default:
		w.dst = n.append(w.dst, p, w.end)
	}
	if err != nil {
		return err
	}
	return w.checkSize()
}

func (w *writer) checkSize() error {
	if len(w.dst) > w.end {
		return wire.ErrTooLarge
	}
	return nil
}

// open enters an array or map of count elements, and close leaves it.
func (w *writer) open(count int) error {
	if count == 0 {
		return nil
	}
	if w.depth == w.maxDepth {
		return wire.ErrTooDeep
	}
	w.depth++
	return nil
}

func (w *writer) close(count int) {
	if count > 0 {
		w.depth--
	}
}

// follow encodes the value behind a pointer or in an interface.
func (w *writer) follow(encode func() error) error {
	if w.indirections == maxIndirections {
		return wire.ErrTooDeep
	}
	w.indirections++
	err := encode()
	w.indirections--
	return err
}

func (w *writer) elems(n *node, first unsafe.Pointer, count int) error {
	if err := w.open(count); err != nil {
		return err
	}
	w.dst = wire.AppendArrayHeader(w.dst, count)
	for i := range count {
		if err := w.value(n.elem, unsafe.Add(first, uintptr(i)*n.size)); err != nil {
			return atIndex(err, i)
		}
	}
	w.close(count)
	return w.checkSize()
}

func (w *writer) structure(n *node, p unsafe.Pointer) error {
	count := len(n.fields)
	if n.asArray {
		w.dst = wire.AppendArrayHeader(w.dst, count)
	} else {
		count = n.present(p)
		w.dst = wire.AppendMapHeader(w.dst, count)
	}
	if err := w.open(count); err != nil {
		return err
	}
	for i := range n.fields {
		f := &n.fields[i]
		at := f.at(p)
		switch {
		case n.asArray && at == nil:
			w.dst = append(w.dst, 0xc0)
			continue
		case n.asArray:
		case f.omitted(at):
			continue
		default:
			w.dst = f.head.append(w.dst)
		}
		if err := w.value(f.node, at); err != nil {
			return atField(err, f.name)
		}
	}
	w.close(count)
	return nil
}

// pair holds the offsets of a map's pair in dst.
type pair struct{ key, value, end int }

// pairs appends a map of any type. It sorts the pairs by key if w.sorted is set.
func (w *writer) pairs(n *node, p unsafe.Pointer) error {
	if n.op == opMap && n.named() && !w.sorted {
		return w.object(*(*map[string]any)(p))
	}
	m := reflect.NewAt(n.typ, p).Elem()
	if m.IsNil() {
		w.dst = append(w.dst, 0xc0)
		return nil
	}
	count := m.Len()
	w.dst = wire.AppendMapHeader(w.dst, count)
	if err := w.open(count); err != nil {
		return err
	}
	keyNode, elemNode, err := w.entryPlans(n)
	if err != nil {
		return err
	}
	var order []pair
	key := reflect.New(n.typ.Key())
	elem := reflect.New(n.typ.Elem())
	for pairs := m.MapRange(); pairs.Next(); {
		key.Elem().SetIterKey(pairs)
		elem.Elem().SetIterValue(pairs)
		at := pair{key: len(w.dst)}
		if err := w.value(keyNode, key.UnsafePointer()); err != nil {
			return atKey(err, key.Elem().Interface())
		}
		at.value = len(w.dst)
		if err := w.value(elemNode, elem.UnsafePointer()); err != nil {
			return atKey(err, key.Elem().Interface())
		}
		if at.end = len(w.dst); w.sorted {
			order = append(order, at)
		}
	}
	w.sort(order)
	w.close(count)
	return nil
}

func (w *writer) entryPlans(n *node) (key, elem *node, err error) {
	if n.op == opMap {
		return n.key, n.elem, nil
	}
	text, err := w.types.node(reflect.TypeFor[string]())
	return text, text, err
}

// sort sorts the pairs in dst by the bytes of their encoded keys.
func (w *writer) sort(order []pair) {
	if len(order) < 2 {
		return
	}
	from := order[0].key
	old := bytes.Clone(w.dst[from:])
	slices.SortFunc(order, func(a, b pair) int {
		return bytes.Compare(old[a.key-from:a.value-from], old[b.key-from:b.value-from])
	})
	w.dst = w.dst[:from]
	for _, at := range order {
		w.dst = append(w.dst, old[at.key-from:at.end-from]...)
	}
}

// iface appends the dynamic value of an interface, or the message if the static type is error.
func (w *writer) iface(n *node, p unsafe.Pointer) error {
	if n.op == opAny {
		return w.any(*(*any)(p))
	}
	v := reflect.NewAt(n.typ, p).Elem()
	if v.IsNil() {
		w.dst = append(w.dst, 0xc0)
		return nil
	}
	if n.op == opError {
		w.dst = appendString(w.dst, v.Interface().(error).Error(), w.end)
		return nil
	}
	return w.any(v.Interface())
}

// any appends a value by its dynamic type.
func (w *writer) any(v any) error {
	switch v := v.(type) {
	case nil:
		w.dst = append(w.dst, 0xc0)
	case string:
		w.dst = appendString(w.dst, v, w.end)
	case bool:
		w.dst = wire.AppendBool(w.dst, v)
	case int:
		w.dst = wire.AppendInt(w.dst, int64(v))
	case int64:
		w.dst = wire.AppendInt(w.dst, v)
	case float64:
		w.dst = wire.AppendFloat64(w.dst, v)
	case []byte:
		w.dst = appendBytes(w.dst, v, w.end)
	case []any:
		return w.follow(func() error { return w.list(v) })
	case map[string]any:
		if !w.sorted {
			return w.follow(func() error { return w.object(v) })
		}
		return w.reflected(v)
	default:
		return w.reflected(v)
	}
	return w.checkSize()
}

// reflected encodes v by its type's plan, from a copy, because a value in an interface has no
// address. An error whose struct has no encoded fields is encoded as its message.
func (w *writer) reflected(v any) error {
	n, err := w.types.node(reflect.TypeOf(v))
	if e, ok := v.(error); ok && (errors.Is(err, errOnlyUnexported) || err == nil && n.noFields()) {
		if isNil(v) {
			return w.any(nil)
		}
		return w.any(e.Error())
	}
	if err != nil {
		return err
	}
	to := reflect.New(n.typ)
	to.Elem().Set(reflect.ValueOf(v))
	return w.follow(func() error { return w.value(n, to.UnsafePointer()) })
}

// noFields reports whether a struct, or the struct that a pointer points to, has no encoded fields.
func (n *node) noFields() bool {
	if n.op == opPointer {
		n = n.elem
	}
	return n.op == opStruct && len(n.fields) == 0
}

func isNil(v any) bool {
	p := reflect.ValueOf(v)
	return p.Kind() == reflect.Pointer && p.IsNil()
}

func (w *writer) list(l []any) error {
	if l == nil {
		w.dst = append(w.dst, 0xc0)
		return w.checkSize()
	}
	if err := w.open(len(l)); err != nil {
		return err
	}
	w.dst = wire.AppendArrayHeader(w.dst, len(l))
	for i, v := range l {
		if err := w.any(v); err != nil {
			return atIndex(err, i)
		}
	}
	w.close(len(l))
	return w.checkSize()
}

func (w *writer) object(m map[string]any) error {
	if m == nil {
		w.dst = append(w.dst, 0xc0)
		return w.checkSize()
	}
	if err := w.open(len(m)); err != nil {
		return err
	}
	w.dst = wire.AppendMapHeader(w.dst, len(m))
	for k, v := range m {
		w.dst = appendString(w.dst, k, w.end)
		if err := w.any(v); err != nil {
			return atKey(err, k)
		}
	}
	w.close(len(m))
	return w.checkSize()
}
