package pack

import (
	"fmt"
	"reflect"
	"sync"

	"github.com/meshnode/meshnode/transport/wire"
)

// Config configures how types are encoded.
type Config struct {
	Tag      string // struct tag key, such as "msgpack"
	Fallback string // the tag key for fields without Tag
	MaxDepth int    // how deeply arrays and maps may nest, for encoding and decoding; at most wire.MaxDepth
	Library  Library
}

// Library delegates to a third-party msgpack library the types that implement its interfaces, and
// those passed to Types.Register. It may be nil.
type Library interface {
	// Methods reports whether t, or a pointer to it, has methods that encode and decode it.
	Methods(t reflect.Type) (encodes, decodes bool)
	// Append appends one value within the bounds. v is addressable.
	Append(dst []byte, v reflect.Value, b Bounds) ([]byte, error)
	// Decode reads b, which is one well-formed value, into v.
	Decode(b []byte, v reflect.Value) error
	// Extension decodes b, one well-formed extension value, into its registered type.
	Extension(b []byte) (any, error)
}

// Bounds limit one encoding.
type Bounds struct {
	Size   int  // in bytes
	Depth  int  // how deeply arrays and maps may nest; 0 means Config.MaxDepth
	Sorted bool // sort maps by their keys, so that equal values have equal encodings
}

// Types holds the plans of all types used so far. It is safe for concurrent use.
//
// Invariants: a plan in nodes is complete and never changes. An entry of registered never changes,
// and all plans agree with it.
type Types struct {
	cfg   Config
	nodes sync.Map // of reflect.Type to *node
	// registered maps a reflect.Type to true after Register, or to false once it has been planned without.
	registered sync.Map
	// checked has the types that have passed Check.
	checked sync.Map
	// unexportedIgnored has the types that were passed to IgnoreUnexported.
	unexportedIgnored sync.Map
}

func New(cfg Config) *Types { return &Types{cfg: cfg} }

// Check returns an error, with the Go path of the field, if values of type t cannot be encoded. It
// caches no plan, so a later Register still takes effect. A type that can be
// encoded only through the library must be registered before Check.
func (ts *Types) Check(t reflect.Type) error {
	if _, ok := ts.checked.Load(t); ok {
		return nil
	}
	c := &compiler{types: ts, known: make(map[reflect.Type]*node), checkOnly: true}
	_, err := c.compile(t)
	if err == nil {
		ts.checked.Store(t, true)
	}
	return err
}

func (ts *Types) node(t reflect.Type) (*node, error) {
	if n, ok := ts.nodes.Load(t); ok {
		return n.(*node), nil
	}
	c := &compiler{types: ts, known: make(map[reflect.Type]*node)}
	n, err := c.compile(t)
	if err != nil {
		return nil, err
	}
	kept, _ := ts.nodes.LoadOrStore(t, n)
	return kept.(*node), nil
}

// Append appends the encoding of v, which may have any type that can be encoded. It returns
// wire.ErrTooDeep, wire.ErrTooLarge, the errors of v's own methods, or an error with the path of a
// value that cannot be encoded.
func (ts *Types) Append(dst []byte, v any, b Bounds) ([]byte, error) {
	w := ts.writer(dst, b)
	if err := w.guardedAny(v); err != nil {
		return dst, err
	}
	return w.dst, nil
}

// Decode decodes b, which must consist of one value, into v, a non-nil pointer. Its errors are
// those of Codec.Decode.
func (ts *Types) Decode(b []byte, v any) error { return ts.DecodeWith(b, v, 0) }

// DecodeWith is Decode with other rules.
func (ts *Types) DecodeWith(b []byte, v any, rules Rules) error {
	p := reflect.ValueOf(v)
	if p.Kind() != reflect.Pointer || p.IsNil() {
		return fmt.Errorf("decoding into %T, which is no pointer to anything", v)
	}
	n, err := ts.node(p.Type().Elem())
	if err != nil {
		return err
	}
	r := reader{buf: b, rules: rules, maxDepth: ts.cfg.MaxDepth, types: ts, budget: allowance(len(b))}
	if err := r.guarded(n, p.UnsafePointer()); err != nil {
		return err
	}
	return r.end()
}

// Allocator stands for one Go type. It is all that a Codec needs to have compiled for each type.
type Allocator interface {
	// allocate returns a pointer to a new value. With an arena, the same allocation has room for small strings.
	allocate(withArena bool) (value any, arena []byte)
}

// AllocatorOf is the Allocator of T.
type AllocatorOf[T any] struct{}

func (*AllocatorOf[T]) allocate(withArena bool) (value any, arena []byte) {
	if !withArena {
		return new(T), nil
	}
	both := new(struct {
		_     [0]func() // spares the compiler an equality function
		value T
		arena [inlineArena]byte
	})
	return &both.value, both.arena[:0]
}

// OrZero returns pointer, or if that is a nil *T, a pointer to a new T.
func OrZero(pointer any) any {
	if v := reflect.ValueOf(pointer); v.IsNil() {
		return reflect.New(v.Type().Elem()).Interface()
	}
	return pointer
}

// Codec encodes and decodes pointers to values of one type.
type Codec struct {
	root      *node
	types     *Types
	allocator Allocator
	pointer   reflect.Type
}

// Codec returns the codec of the allocator's type, or an error that says why that cannot be encoded.
func (ts *Types) Codec(a Allocator) (*Codec, error) {
	value, _ := a.allocate(false)
	pointer := reflect.TypeOf(value)
	root, err := ts.node(pointer.Elem())
	if err != nil {
		return nil, err
	}
	return &Codec{root: root, types: ts, allocator: a, pointer: pointer}, nil
}

// Plain reports whether the type is free of interfaces, recursion, custom marshalling and IsZero calls,
// and nests within Config.MaxDepth. If so, encoding and decoding run no user code.
func (c *Codec) Plain() bool { return c.root.plain }

// Append is Types.Append, but faster for a pointer to the codec's type. For a plain type
// it checks b.Depth only if it has to sort maps.
func (c *Codec) Append(dst []byte, v any, b Bounds) ([]byte, error) {
	if reflect.TypeOf(v) != c.pointer || reflect.ValueOf(v).IsNil() {
		return c.types.Append(dst, v, b)
	}
	p := reflect.ValueOf(v).UnsafePointer()
	if c.root.plain && !(b.Sorted && c.root.maps) {
		end := len(dst) + b.Size
		out := c.root.append(dst, p, end)
		if len(out) > end {
			return dst, wire.ErrTooLarge
		}
		return out, nil
	}
	w := c.types.writer(dst, b)
	if err := w.guarded(c.root, p); err != nil {
		return dst, err
	}
	return w.dst, nil
}

const (
	inlineArena      = 64  // bytes for small strings in the value's own allocation
	inlineArenaInput = 128 // the longest input, in bytes, whose value gets that arena
)

// Decode decodes b, which must consist of one value. The result does not refer to b. It fails on
// malformed input, a type mismatch or the memory limit; errors within a field may be a *PathError.
func (c *Codec) Decode(b []byte, rules Rules) (any, error) {
	var r reader // a composite literal would cost a copy
	r.buf = b
	r.rules = rules
	r.maxDepth = c.types.cfg.MaxDepth
	r.types = c.types
	r.budget = allowance(len(b))
	var v any
	v, r.arena = c.allocator.allocate(c.root.bytes && len(b) <= inlineArenaInput)
	p := reflect.ValueOf(v).UnsafePointer()
	var err error
	if c.root.plain {
		err = r.decode(c.root, p)
	} else {
		err = r.guarded(c.root, p)
	}
	if err == nil {
		err = r.end()
	}
	if err != nil {
		return nil, err
	}
	return v, nil
}
