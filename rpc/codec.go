package rpc

import (
	"errors"
	"fmt"
	"reflect"

	"github.com/meshnode/meshnode/internal/codec/pack"
	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/execution"
)

// fallbackTag is the struct tag that names fields without a msgpack tag.
const fallbackTag = "json"

// encode appends v to dst as msgpack, at most limit bytes. A panic in a value's
// own marshaller is an error like any other.
func encode(dst []byte, v any, b pack.Bounds) ([]byte, error) {
	out, err := types().Append(dst, v, b)
	if err != nil {
		return dst, encodeError(v, b, err)
	}
	return out, nil
}

// panicText is what a method of a value panicked with, which may be anything.
func panicText(p any) string { return (&execution.PanicError{Value: p}).Text() }

// encodeError returns an *Error that explains why v cannot be encoded. Its code is
// ResourceExhausted if v is too large, and InvalidArgument otherwise.
func encodeError(v any, b pack.Bounds, err error) error {
	if p, ok := err.(*pack.PathError); ok && p.Err == wire.ErrTooDeep {
		return Errorf(InvalidArgument, "%s nests deeper than %d levels, or contains itself, at %.120s", typeName(v), MaxDepth, p.Path())
	}
	switch err { // not errors.Is: err may come from a value's own marshaller
	case wire.ErrTooLarge:
		return Errorf(ResourceExhausted, "%s takes more than %d bytes", typeName(v), b.Size).After(NeverRetry)
	case wire.ErrTooDeep:
		return Errorf(InvalidArgument, "%s nests deeper than %d levels, or contains itself", typeName(v), MaxDepth)
	}
	return Errorf(InvalidArgument, "%s cannot be encoded: %v", typeName(v), tame(err))
}

// tame makes an error from a value's own methods safe to use. It returns the error itself, or only
// its text if its methods panic or it unwraps without end.
func tame(err error) (out error) {
	switch p := err.(type) {
	case *pack.PathError:
		p.Err = tame(p.Err)
		return p
	case *pack.PanicError:
		return fmt.Errorf("%w: %s", p, panicText(p.Value))
	}
	defer func() {
		if p := recover(); p != nil {
			out = errors.New((&execution.PanicError{Value: p, Of: execution.TypeOf(err)}).Error())
		}
	}()
	var s search
	if !execution.Walk(err, s.match) {
		return errors.New(execution.Endless(err))
	}
	_ = err.Error()
	return err
}

// typeName returns the name of the type that v points to.
func typeName(v any) string {
	t := reflect.TypeOf(v)
	if t == nil {
		return "nil"
	}
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t.String()
}

// decode reads exactly one msgpack value from b into v, a pointer. A panic in a
// value's own unmarshaller is an error like any other.
func decode(b []byte, v any) error {
	if err := types().Decode(b, v); err != nil {
		return explain(b, err)
	}
	return nil
}

// explain returns an error that says why b does not decode into a value. It checks first whether b
// is valid msgpack at all.
func explain(b []byte, err error) error {
	if err := wire.Scan(b, MaxDepth); err != nil {
		return fmt.Errorf("body is no valid msgpack: %w", err)
	}
	return tame(err)
}

// codec encodes and decodes pointers to one type.
type codec struct {
	append func(dst []byte, v any, b pack.Bounds) ([]byte, error) // errors are *Error
	decode func(b []byte) (any, error)
	own    func() bool // reports whether decode may call the program's own code
	raw    bool        // bytes are sent unchanged
}

// codecFor returns the codec of *T. It sends []byte unchanged. A decoded []byte is a copy, because
// the transport reuses its buffers.
func codecFor[T any]() codec {
	if _, ok := any((*T)(nil)).(*[]byte); ok {
		return rawCodec()
	}
	return typedCodec[T]()
}

func rawCodec() codec {
	return codec{
		raw: true, own: func() bool { return false },
		append: func(dst []byte, v any, b pack.Bounds) ([]byte, error) {
			switch p := v.(type) {
			case *[]byte:
				if p != nil && len(*p) > b.Size {
					return dst, Errorf(ResourceExhausted, "%d bytes are more than %d", len(*p), b.Size).After(NeverRetry)
				}
				if p != nil {
					dst = append(dst, *p...)
				}
			case nil:
			default:
				return dst, Errorf(InvalidArgument, "a %T where *[]byte goes", v)
			}
			return dst, nil
		},
		decode: func(b []byte) (any, error) { return copyOf(b), nil },
	}
}

// copyOf returns a pointer to a copy of b. A small copy and its slice share one
// allocation.
func copyOf(b []byte) *[]byte {
	switch n := len(b); {
	case n <= 64:
		c := new(struct {
			slice []byte
			data  [64]byte
		})
		c.slice = c.data[:copy(c.data[:], b):n]
		return &c.slice
	case n <= 488: // this and the slice header fill a size class of the allocator
		c := new(struct {
			slice []byte
			data  [488]byte
		})
		c.slice = c.data[:copy(c.data[:], b):n]
		return &c.slice
	default:
		c := make([]byte, n)
		copy(c, b)
		return &c
	}
}

// Encode appends v to dst, encoded as this package encodes requests and replies. Its errors are
// *Error: InvalidArgument for values that cannot be sent or nest deeper than MaxDepth, and
// ResourceExhausted for more than MaxBody bytes.
func Encode(dst []byte, v any) ([]byte, error) { return encode(dst, v, bounds(MaxBody)) }

// EncodeSorted is Encode with the entries of each map in the order of their keys. So equal values
// have equal encodings, unless their types encode themselves.
func EncodeSorted(dst []byte, v any) ([]byte, error) {
	b := bounds(MaxBody)
	b.Sorted = true
	return encode(dst, v, b)
}

// Decode reads one value that Encode wrote into v, a pointer. It is safe for untrusted bytes: it
// uses at most 64 MiB of memory, or 64 times their length if that is more. If a value does not fit
// its field, the error names the field's path.
func Decode(b []byte, v any) error { return decode(b, v) }

// bounds returns the bounds for a value of at most limit bytes. If limit is 0 or less, MaxBody
// applies.
func bounds(limit int) pack.Bounds {
	if limit <= 0 || limit > MaxBody {
		limit = MaxBody
	}
	return pack.Bounds{Size: limit}
}
