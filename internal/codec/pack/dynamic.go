package pack

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"unsafe"

	"github.com/meshnode/meshnode/transport/wire"
)

// iface decodes a value into a variable of interface type.
func (r *reader) iface(n *node, p unsafe.Pointer) error {
	if n.op == opAny {
		return r.any((*any)(p))
	}
	v := reflect.NewAt(n.typ, p).Elem()
	value, err := r.dynamic()
	if err != nil {
		return err
	}
	switch {
	case value == nil:
		v.SetZero()
	case n.op == opError:
		text, ok := value.(string)
		if !ok {
			return fmt.Errorf("a %T where the text of an error goes", value)
		}
		if err := r.reserve(1, twoWords); err != nil {
			return err
		}
		*(*error)(p) = errors.New(text)
	case !reflect.TypeOf(value).Implements(n.typ):
		return fmt.Errorf("a %T, which is no %v", value, n.typ)
	default:
		v.Set(reflect.ValueOf(value))
	}
	return nil
}

// any decodes into *p. If *p holds a non-nil pointer, it decodes into the pointer's target.
func (r *reader) any(p *any) error {
	if *p != nil && r.pos < len(r.buf) && r.buf[r.pos] != 0xc0 {
		if iface := reflect.ValueOf(*p); iface.Kind() == reflect.Pointer && !iface.IsNil() {
			to, err := r.types.node(iface.Type().Elem())
			if err != nil {
				return err
			}
			return r.decode(to, iface.UnsafePointer())
		}
	}
	value, err := r.dynamic()
	if err == nil {
		*p = value
	}
	return err
}

// dynamic decodes a value without a target type. The result is nil, bool, int64 (uint64 for larger
// numbers), float64, string, []byte, []any, map[string]any (map[any]any if a key is not a string),
// time.Time, or the type registered for an extension.
func (r *reader) dynamic() (any, error) {
	c, err := r.code()
	if err != nil {
		return nil, err
	}
	if r.budget -= boxSize; r.budget < 0 {
		return nil, r.errBudget()
	}
	switch {
	case c < 0x80 || c >= 0xe0:
		return int64(int8(c)), nil
	case isMap(c):
		return r.anyMap(c)
	case c < 0xa0 || c == 0xdc || c == 0xdd:
		return r.anyList(c)
	case c < 0xc0 || c >= 0xd9 && c <= 0xdb:
		r.pos--
		return r.string()
	case c >= 0xc4 && c <= 0xc6:
		r.pos--
		var b []byte
		err := r.bytes(&b)
		return b, err
	case isExt(c):
		r.pos--
		return r.extension()
	}
	switch c {
	case 0xc0:
		return nil, nil
	case 0xc2, 0xc3:
		return c == 0xc3, nil
	case 0xca, 0xcb:
		f, err := r.floatPayload(c)
		return f, err
	case 0xc1:
		return nil, wire.ErrMalformed
	}
	v, neg, err := r.wideInt(c, "a value")
	if !neg && v > math.MaxInt64 {
		return v, err
	}
	return int64(v), err
}

func (r *reader) anyList(c byte) (any, error) {
	count, err := r.arrayOf(c, "an array")
	if err != nil {
		return nil, err
	}
	if count == 0 {
		return []any{}, nil
	}
	if err := r.open(); err != nil {
		return nil, err
	}
	if err := r.reserve(count, twoWords); err != nil {
		return nil, err
	}
	list := make([]any, count)
	r.pending += count
	for i := range list {
		r.pending--
		if list[i], err = r.dynamic(); err != nil {
			return nil, atIndex(err, i)
		}
	}
	r.depth--
	return list, nil
}

// extension decodes a timestamp, or an extension value of a type registered with the library.
func (r *reader) extension() (any, error) {
	from := r.pos
	r.customPos = from
	b, err := r.rawValue()
	if err != nil {
		return nil, err
	}
	kind, _ := extHead(b)
	switch {
	case kind == timeExt:
		r.pos = from
		return r.timestamp()
	case r.types.cfg.Library != nil:
		return r.types.extension(b)
	}
	return nil, fmt.Errorf("an extension value of type %d, which nobody knows", int8(kind))
}
