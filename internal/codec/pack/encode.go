package pack

import (
	"encoding/binary"
	"math"
	"reflect"
	"time"
	"unsafe"

	"github.com/meshnode/meshnode/transport/wire"
)

// sliceHeader is the memory layout of a slice of any type. data is an unsafe.Pointer and not a
// uintptr, so that the garbage collector notices assignments to it.
type sliceHeader struct {
	data     unsafe.Pointer
	len, cap int
}

// append appends the encoding of the value that p points to. The type must be plain. Once dst is
// longer than end, append may stop at any point.
func (n *node) append(dst []byte, p unsafe.Pointer, end int) []byte {
	switch {
	case n.op <= opBytes:
		return n.appendScalar(dst, p, end)
	case n.op == opStruct:
		return n.appendStruct(dst, p, end)
	}
	return n.appendComposite(dst, p, end)
}

// appendScalar is append for bools, numbers, strings and byte slices.
func (n *node) appendScalar(dst []byte, p unsafe.Pointer, end int) []byte {
	switch n.op {
	case opBool:
		return wire.AppendBool(dst, *(*bool)(p))
	case opInt8:
		return wire.AppendInt(dst, int64(*(*int8)(p)))
	case opInt16:
		return wire.AppendInt(dst, int64(*(*int16)(p)))
	case opInt32:
		return wire.AppendInt(dst, int64(*(*int32)(p)))
	case opInt64:
		return wire.AppendInt(dst, *(*int64)(p))
	case opUint8:
		return wire.AppendUint(dst, uint64(*(*uint8)(p)))
	case opUint16:
		return wire.AppendUint(dst, uint64(*(*uint16)(p)))
	case opUint32:
		return wire.AppendUint(dst, uint64(*(*uint32)(p)))
	case opUint64:
		return wire.AppendUint(dst, *(*uint64)(p))
	case opFloat32:
		return binary.BigEndian.AppendUint32(append(dst, 0xca), math.Float32bits(*(*float32)(p)))
	case opFloat64:
		return wire.AppendFloat64(dst, *(*float64)(p))
	case opString:
		return appendString(dst, *(*string)(p), end)
	default: // opBytes
		return appendBytes(dst, *(*[]byte)(p), end)
	}
}

// appendComposite is append for all types other than scalars and structs.
func (n *node) appendComposite(dst []byte, p unsafe.Pointer, end int) []byte {
	switch n.op {
	case opPointer:
		to := *(*unsafe.Pointer)(p)
		if to == nil {
			return append(dst, 0xc0)
		}
		return n.elem.append(dst, to, end)
	case opByteArray:
		return wire.AppendBin(dst, clip(unsafe.Slice((*byte)(p), n.count), dst, end))
	case opStrings:
		return appendStrings(dst, *(*[]string)(p), end)
	case opSlice:
		s := (*sliceHeader)(p)
		if s.data == nil {
			return append(dst, 0xc0)
		}
		return n.appendElems(dst, s.data, s.len, end)
	case opArray:
		return n.appendElems(dst, p, n.count, end)
	case opStringMap:
		return appendStringMap(dst, *(*map[string]string)(p), end)
	case opTime:
		return appendTime(dst, (*time.Time)(p))
	default:
		return n.appendMap(dst, p, end)
	}
}

func appendStrings(dst []byte, s []string, end int) []byte {
	if s == nil {
		return append(dst, 0xc0)
	}
	dst = wire.AppendArrayHeader(dst, len(s))
	for i := range s {
		if len(dst) > end {
			break
		}
		dst = appendString(dst, s[i], end)
	}
	return dst
}

func appendStringMap(dst []byte, m map[string]string, end int) []byte {
	if m == nil {
		return append(dst, 0xc0)
	}
	dst = wire.AppendMapHeader(dst, len(m))
	for k, v := range m {
		if len(dst) > end {
			break
		}
		dst = appendString(appendString(dst, k, end), v, end)
	}
	return dst
}

func (n *node) appendElems(dst []byte, first unsafe.Pointer, count, end int) []byte {
	dst = wire.AppendArrayHeader(dst, count)
	for i := range count {
		if len(dst) > end {
			break
		}
		dst = n.elem.append(dst, unsafe.Add(first, uintptr(i)*n.size), end)
	}
	return dst
}

// appendMap uses reflection for each pair. There is no other way to read a map whose type is not
// known at compile time.
func (n *node) appendMap(dst []byte, p unsafe.Pointer, end int) []byte {
	m := reflect.NewAt(n.typ, p).Elem()
	if m.IsNil() {
		return append(dst, 0xc0)
	}
	dst = wire.AppendMapHeader(dst, m.Len())
	key := reflect.New(n.key.typ)
	elem := reflect.New(n.elem.typ)
	for pairs := m.MapRange(); pairs.Next(); {
		key.Elem().SetIterKey(pairs)
		elem.Elem().SetIterValue(pairs)
		if len(dst) > end {
			break
		}
		dst = n.key.append(dst, key.UnsafePointer(), end)
		dst = n.elem.append(dst, elem.UnsafePointer(), end)
	}
	return dst
}

func (n *node) appendStruct(dst []byte, p unsafe.Pointer, end int) []byte {
	if n.omits || n.asArray {
		return n.appendSparseStruct(dst, p, end)
	}
	dst = wire.AppendMapHeader(dst, len(n.fields))
	for i := range n.fields {
		f := &n.fields[i]
		dst = f.head.append(dst)
		if at := unsafe.Add(p, f.offset); f.op <= opBytes { // saves a function call
			dst = f.appendScalar(dst, at, end)
		} else {
			dst = f.append(dst, at, end)
		}
	}
	return dst
}

// appendSparseStruct is appendStruct for structs whose fields can be omitted, and for those that
// are sent as arrays.
func (n *node) appendSparseStruct(dst []byte, p unsafe.Pointer, end int) []byte {
	if n.asArray {
		dst = wire.AppendArrayHeader(dst, len(n.fields))
	} else {
		dst = wire.AppendMapHeader(dst, n.present(p))
	}
	for i := range n.fields {
		f := &n.fields[i]
		at := f.at(p)
		switch {
		case n.asArray && at == nil:
			dst = append(dst, 0xc0)
		case n.asArray:
			dst = f.append(dst, at, end)
		case !f.omitted(at):
			dst = f.append(f.head.append(dst), at, end)
		}
	}
	return dst
}

// present returns how many fields of the struct that p points to are not omitted.
func (n *node) present(p unsafe.Pointer) int {
	count := 0
	for i := range n.fields {
		if f := &n.fields[i]; !f.omitted(f.at(p)) {
			count++
		}
	}
	return count
}

// omitted reports whether to omit the field at p. p is nil if an embedded pointer to it is nil.
func (f *field) omitted(p unsafe.Pointer) bool {
	return p == nil || f.omit && f.empty(p) || f.zero != nil && f.zero(p)
}

func appendString(dst []byte, s string, end int) []byte {
	return wire.AppendStr(dst, clip(s, dst, end))
}

func appendBytes(dst, b []byte, end int) []byte {
	if b == nil {
		return append(dst, 0xc0)
	}
	return wire.AppendBin(dst, clip(b, dst, end))
}

// clip cuts content that would take dst beyond end, so that a huge value is not copied before it is refused. The clipped
// content and its header still exceed end, so the size check fails.
func clip[T string | []byte](content T, dst []byte, end int) T {
	if room := end - len(dst); len(content) > room {
		return content[:max(room, 0)]
	}
	return content
}
