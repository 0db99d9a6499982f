package rpc

import (
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"

	"github.com/meshnode/meshnode/internal/codec/pack"
)

// types holds the plans for all types that are encoded and decoded.
var types = sync.OnceValue(func() *pack.Types {
	return pack.New(pack.Config{Tag: "msgpack", Fallback: fallbackTag, MaxDepth: MaxDepth, Library: library{}})
})

// typed holds the codec of one type, once it has been made.
type typed[T any] struct{ made atomic.Pointer[pack.Codec[T]] }

// plan returns the codec. It makes it at the first use, not when the method is declared, because a
// program may register its types with the msgpack library in an init.
func (t *typed[T]) plan() (*pack.Codec[T], error) {
	if c := t.made.Load(); c != nil {
		return c, nil
	}
	c, err := pack.For[T](types())
	t.made.Store(c)
	return c, err
}

// typedCodec returns the codec of *T.
func typedCodec[T any]() codec {
	t := new(typed[T])
	return codec{
		own: func() bool { c, err := t.plan(); return err != nil || !c.Plain() },
		append: func(dst []byte, v any, b pack.Bounds) ([]byte, error) {
			c, err := t.plan()
			p, _ := v.(*T) // an interceptor may have stored a value of another type
			if p == nil || err != nil {
				return encode(dst, v, b)
			}
			out, err := c.Append(dst, p, b)
			if err != nil {
				return dst, encodeError(p, b, err)
			}
			return out, nil
		},
		decode: func(b []byte) (any, error) {
			c, err := t.plan()
			if err != nil {
				return nil, fmt.Errorf("%v: %w", reflect.TypeFor[T](), err)
			}
			v, err := c.Decode(b)
			if err != nil {
				return nil, explain(b, err)
			}
			return v, nil
		},
	}
}

// mustTravel panics if values of T cannot travel, as a bad name does.
func mustTravel[T any](method, role string) {
	t := reflect.TypeFor[T]()
	err := types().Check(t)
	if err == nil {
		return
	}
	name := t.Name()
	if name == "" {
		name = t.String()
	}
	field := ""
	if _, ok := err.(*pack.PathError); ok {
		field = "field "
	}
	panic(fmt.Sprintf("rpc: %s: %s type %s: %s%v", method, role, name, field, err))
}
