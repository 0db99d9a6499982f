package rpc

import (
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"

	"github.com/meshnode/meshnode/internal/codec/pack"
	"github.com/meshnode/meshnode/transport/wire"
)

// types caches the compiled encoders and decoders of all types. The nodes of a process can share it,
// because the encoding of a type, registered or not, never changes after its first use.
var types = sync.OnceValue(func() *pack.Types {
	return pack.New(pack.Config{Tag: "msgpack", Fallback: fallbackTag, MaxDepth: wire.MaxBodyDepth, Library: library{}})
})

// goType stands for a type parameter T in code that is not generic.
type goType struct {
	nilPointer any // (*T)(nil)
	allocator  pack.Allocator
}

func typeOf[T any]() goType { return goType{(*T)(nil), new(pack.AllocatorOf[T])} }

// isBytes reports whether T is []byte.
func (t goType) isBytes() bool {
	_, ok := t.nilPointer.(*[]byte)
	return ok
}

// typedFormat encodes one type as MessagePack.
type typedFormat struct {
	goType
	cached atomic.Pointer[pack.Codec]
}

// codec returns the compiled codec. Compilation is deferred until after the method's declaration,
// because the application may call RegisterType in an init function.
func (t *typedFormat) codec() (*pack.Codec, error) {
	if c := t.cached.Load(); c != nil {
		return c, nil
	}
	c, err := types().Codec(t.allocator)
	t.cached.Store(c)
	return c, err
}

func (t *typedFormat) custom() bool {
	c, err := t.codec()
	return err != nil || !c.Plain()
}

func (t *typedFormat) schema() (map[string]any, error) {
	return types().Schema(reflect.TypeOf(t.nilPointer).Elem())
}

func (t *typedFormat) append(dst []byte, v any, b pack.Bounds) ([]byte, error) {
	c, err := t.codec()
	if err != nil {
		return encode(dst, v, b)
	}
	out, err := c.Append(dst, v, b)
	if err != nil {
		return dst, encodeError(v, b, err)
	}
	return out, nil
}

func (t *typedFormat) decode(b []byte, rules pack.Rules) (any, error) {
	if len(b) == 0 { // absent
		return pack.OrZero(t.nilPointer), nil
	}
	c, err := t.codec()
	if err != nil {
		return nil, fmt.Errorf("%v: %w", reflect.TypeOf(t.nilPointer).Elem(), err)
	}
	v, err := c.Decode(b, rules)
	if err != nil {
		return nil, decodeError(b, err)
	}
	return v, nil
}

// mustBeEncodable panics if typ cannot be encoded. owner is a method or a kind, and role is such as "request" or "state".
func mustBeEncodable(typ goType, owner, role string) {
	if typ.isBytes() { // gateways declare such a method for each call
		return
	}
	t := reflect.TypeOf(typ.nilPointer).Elem()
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
	panic(fmt.Sprintf("rpc: %s: %s type %s: %s%v", owner, role, name, field, err))
}
