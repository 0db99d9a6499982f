package pack

import (
	"fmt"
	"reflect"
	"time"
	"unsafe"

	"github.com/meshnode/meshnode/transport/wire"
)

// decode decodes a value and stores it where p points. If the input contains a field twice, the
// second value is decoded on top of the first.
func (r *reader) decode(n *node, p unsafe.Pointer) error {
	switch n.op {
	case opString:
		s, err := r.string()
		if err == nil {
			*(*string)(p) = s
		}
		return err
	case opBytes:
		return r.bytes((*[]byte)(p))
	case opStruct:
		return r.structure(n, p)
	case opBool:
		v, err := r.bool()
		*(*bool)(p) = v
		return err
	case opFloat32:
		v, err := r.float32()
		*(*float32)(p) = v
		return err
	case opFloat64:
		v, err := r.float64()
		*(*float64)(p) = v
		return err
	}
	if n.op > opFloat64 {
		return r.composite(n, p)
	}
	return r.integer(n, p)
}

// composite is decode for all types other than scalars, strings, byte slices and structs.
func (r *reader) composite(n *node, p unsafe.Pointer) error {
	switch n.op {
	case opPointer:
		return r.pointer(n, (*unsafe.Pointer)(p))
	case opByteArray:
		return r.byteArray(n, unsafe.Slice((*byte)(p), n.count))
	case opStrings:
		return r.strings((*[]string)(p))
	case opSlice:
		return r.slice(n, p)
	case opArray:
		return r.goArray(n, p)
	case opStringMap:
		return r.stringMap((*map[string]string)(p))
	case opMap:
		return r.mapOf(n, p)
	case opTime:
		return r.time((*time.Time)(p))
	case opCustom:
		return r.decodeCustom(n, p)
	default:
		return r.iface(n, p)
	}
}

// goArray decodes a Go array. If the input has fewer elements, the others stay unchanged.
func (r *reader) goArray(n *node, p unsafe.Pointer) error {
	count, err := r.array()
	if err != nil || count == nilLen {
		return err
	}
	if count > n.count {
		return fmt.Errorf("an array of %d where %d fit", count, n.count)
	}
	return r.elems(n, p, count)
}

func (r *reader) bytes(p *[]byte) (err error) {
	if r.atJSONString() {
		*p, err = r.base64()
		return err
	}
	b, err := r.text()
	switch {
	case err != nil:
		return err
	case b == nil:
		*p = nil
	case len(b) == 0:
		*p = []byte{}
	default:
		*p = r.clone(b)
	}
	return nil
}

func (r *reader) byteArray(n *node, into []byte) error {
	if r.atJSONString() {
		return r.byteArrayFromJSON(into)
	}
	b, err := r.text()
	if err != nil {
		return err
	}
	if len(b) > n.count {
		return fmt.Errorf("%d bytes where %d fit", len(b), n.count)
	}
	copy(into, b)
	return nil
}

func (r *reader) pointer(n *node, p *unsafe.Pointer) error {
	if r.pos < len(r.buf) && r.buf[r.pos] == 0xc0 {
		r.pos++
		*p = nil
		return nil
	}
	if *p == nil {
		if err := r.reserve(1, n.size); err != nil {
			return err
		}
		*p = reflect.New(n.elem.typ).UnsafePointer()
	}
	return r.decode(n.elem, *p)
}

// structure decodes a struct, either from a map of its fields by name or from an array of all
// fields.
func (r *reader) structure(n *node, p unsafe.Pointer) error {
	c, err := r.code()
	if err != nil {
		return err
	}
	if !isMap(c) {
		return r.tuple(n, p, c)
	}
	count, err := r.mappingOf(c)
	if err != nil || count == 0 {
		return err
	}
	if err := r.open(); err != nil {
		return err
	}
	first := r.pos
	next := 0 // senders mostly write the fields in order, so the one after the last is tried first
	for range count {
		i, start := next, r.pos
		var name []byte
		if i < len(n.fields) && n.fields[i].head.matches(r.buf[r.pos:]) {
			r.pos += len(n.fields[i].head.text)
		} else if i, name, err = r.name(n); err != nil {
			return err
		}
		switch {
		case i >= 0:
			err = r.field(&n.fields[i], p)
			next = i + 1
		case r.rules&AnyCase != 0 && len(n.anyCase.find(name)) > 0:
			r.pos = start
			err = r.fieldsInAnyCase(n, p, first, count)
			r.depth--
			return err
		default:
			err = r.skipField(name)
		}
		if err != nil {
			return err
		}
	}
	r.depth--
	return nil
}

// name reads the name of a field. index is -1 if the struct has no field with exactly that name.
func (r *reader) name(n *node) (index int, name []byte, err error) {
	if name, err = r.text(); err != nil {
		return 0, nil, err
	}
	return n.find(name), name, nil
}

// open enters a non-empty array or map and enforces the depth limit.
func (r *reader) open() error {
	if r.depth >= r.maxDepth {
		return wire.ErrTooDeep
	}
	r.depth++
	return nil
}

func (r *reader) field(f *field, p unsafe.Pointer) (err error) {
	if f.hops == nil {
		err = r.decode(f.node, unsafe.Add(p, f.offset))
	} else if p, err = r.allocField(f, p); err == nil {
		err = r.decode(f.node, p)
	}
	if err != nil {
		return atField(err, f.name)
	}
	return nil
}

// tuple decodes a struct from an array or nil. c is the code that the value begins with. An empty
// array stands for the zero value, as nil does.
func (r *reader) tuple(n *node, p unsafe.Pointer, c byte) error {
	count, err := r.arrayOf(c, "a map or array")
	if err != nil {
		return err
	}
	if count <= 0 {
		reflect.NewAt(n.typ, p).Elem().SetZero()
		return nil
	}
	if count != n.count {
		return fmt.Errorf("an array of %d where %d fields go", count, n.count)
	}
	if err := r.open(); err != nil {
		return err
	}
	for i := range count {
		f := &n.fields[i]
		if r.pos < len(r.buf) && r.buf[r.pos] == 0xc0 && f.hops != nil && f.at(p) == nil {
			r.pos++ // belongs to an embedded pointer that was nil
			continue
		}
		if err := r.field(f, p); err != nil {
			return err
		}
	}
	r.depth--
	return nil
}

func (r *reader) strings(p *[]string) error {
	count, err := r.array()
	if err != nil {
		return err
	}
	if count == nilLen {
		*p = nil
		return nil
	}
	if count > 0 && r.depth >= r.maxDepth {
		return wire.ErrTooDeep
	}
	if err := r.reserve(count, twoWords); err != nil {
		return err
	}
	s := make([]string, count)
	r.pending += count
	for i := range s {
		r.pending--
		if s[i], err = r.string(); err != nil {
			return atIndex(err, i)
		}
	}
	*p = s
	return nil
}

// slice decodes a slice with elements of any type. If the slice exists already and grows, the old
// elements between its length and its capacity reappear.
func (r *reader) slice(n *node, p unsafe.Pointer) error {
	count, err := r.array()
	if err != nil {
		return err
	}
	s := (*sliceHeader)(p)
	switch {
	case count == nilLen:
		*s = sliceHeader{}
		return nil
	case count == 0 && s.data == nil:
		*s = sliceHeader{data: unsafe.Pointer(new([0]byte))}
	case count > s.cap:
		if err := r.reserve(max(count, 2*s.cap), n.size); err != nil { // Grow may double the capacity
			return err
		}
		s.len = s.cap
		reflect.NewAt(n.typ, p).Elem().Grow(count - s.len)
	}
	s.len = count
	return r.elems(n, s.data, count)
}

func (r *reader) elems(n *node, first unsafe.Pointer, count int) error {
	if count == 0 {
		return nil
	}
	if err := r.open(); err != nil {
		return err
	}
	r.pending += count
	for i := range count {
		r.pending--
		if err := r.decode(n.elem, unsafe.Add(first, uintptr(i)*n.size)); err != nil {
			return atIndex(err, i)
		}
	}
	r.depth--
	return nil
}
