// Package statecodec converts between the encoded states of the entity runtime and the Go values of handlers.
//
// Invariant: a state that Encode returns decodes to the value that it was given, and has every field
// that the previous state had.
package statecodec

import (
	"bytes"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/internal/codec/pack"
	"github.com/meshnode/meshnode/internal/entities/backend"
	"github.com/meshnode/meshnode/rpc"
)

// Codec converts the states of one kind. Values are pointers to Type. Its errors continue the sentence "the
// state of KIND KEY". Set its fields before its first use; it is then safe for concurrent use.
type Codec struct {
	Type    reflect.Type
	Schema  uint32
	Migrate func(from uint32, state []byte) (any, error) // may be nil

	kind   string
	codec  *rpcstate.Codec
	exact  bool     // every small value of Type survives its encoding
	shapes sync.Map // reflect.Type → *shape
}

// maxUnchecked is the size in bytes above which even an exact state might exceed the decoder's limits.
const maxUnchecked = 64 << 10

// New returns the codec of S, or an error if its type shows that values would lose data. It panics if S
// cannot be encoded at all.
func New[S any](kind string) (*Codec, error) {
	c := &Codec{Type: reflect.TypeFor[S](), Schema: 1, kind: kind}
	if c.codec = &rpcstate.OfSpec(rpc.NewMethod[S, S](kind + ".State").Spec()).Request; c.codec.Raw { // a stored []byte is MessagePack too
		c.codec = &rpcstate.Codec{
			Append: func(dst []byte, v any, _ pack.Bounds) ([]byte, error) { return rpc.Encode(dst, v) },
			Decode: func(b []byte) (any, error) { v := new(S); return v, rpc.Decode(b, v) },
		}
	}
	c.exact = isExact(c.Type, nil)
	return c, stateCheck{}.check(c.Type, kind)
}

// Initial returns the zero value, encoded.
func (c *Codec) Initial() (backend.State, *rpc.Error) {
	return c.encode(reflect.New(c.Type).Interface(), 0)
}

// Decode returns a new value with the content of s. It first migrates *s to the codec's schema.
func (c *Codec) Decode(s *backend.State) (value any, invalid *rpc.Error) {
	var err error
	switch {
	case s.Data == nil:
		return reflect.New(c.Type).Interface(), nil
	case s.Schema > c.Schema:
		return nil, rpc.Errorf(rpc.Unavailable, "has schema version %d, and this node knows only %d; upgrade the node", s.Schema, c.Schema).After(time.Second)
	case s.Schema < c.Schema && c.Migrate != nil:
		if value, err = c.Migrate(s.Schema, s.Data); err != nil {
			return nil, rpc.Errorf(rpc.Internal, "cannot be migrated from schema version %d: %v", s.Schema, rpc.AsError(err).Message)
		}
	default:
		if value, err = c.codec.Decode(s.Data); err != nil {
			return nil, rpc.Errorf(rpc.Internal, "does not fit its type: %v; %s.DeleteState deletes it", err, c.kind)
		}
	}
	if s.Schema < c.Schema {
		migrated, invalid := c.encode(value, len(s.Data))
		if invalid != nil {
			return nil, invalid
		}
		*s = migrated
	}
	return value, nil
}

// Encode returns the state for a value that Decode has returned for before, and that a handler may have
// modified since.
func (c *Codec) Encode(value any, before backend.State) (after backend.State, changed bool, invalid *rpc.Error) {
	if after, invalid = c.encode(value, len(before.Data)); invalid != nil || bytes.Equal(after.Data, before.Data) {
		return before, false, invalid
	}
	if !before.Native { // the same value may have had another encoding, or none
		unmodified, invalid := c.reencode(before)
		if invalid != nil || bytes.Equal(after.Data, unmodified.Data) {
			return before, false, invalid
		}
		if field := droppedField(c.Type, before.Data, unmodified.Data); field != "" {
			return before, false, rpc.Errorf(rpc.Unavailable,
				"has the field %.128s, which this node would drop; upgrade the node, or raise entity.Schema to remove the field", field).After(time.Second)
		}
	}
	if c.exact && len(after.Data) <= maxUnchecked {
		return after, true, nil
	}
	decoded, err := c.codec.Decode(after.Data)
	if err != nil {
		return before, false, errLossy("it cannot be decoded: " + err.Error())
	}
	if !c.exact {
		if difference := (&comparison{shapes: &c.shapes}).values(reflect.ValueOf(value), reflect.ValueOf(decoded)); difference != "" {
			return before, false, errLossy(c.kind + difference)
		}
	}
	return after, true, nil
}

func (c *Codec) reencode(s backend.State) (backend.State, *rpc.Error) {
	value, invalid := c.Decode(&s)
	if invalid != nil {
		return s, invalid
	}
	return c.encode(value, len(s.Data))
}

// encode is deterministic. size estimates the result's.
func (c *Codec) encode(value any, size int) (backend.State, *rpc.Error) {
	data, err := c.codec.Append(make([]byte, 0, size+size/8+8), value, pack.Bounds{Size: rpcstate.MaxBody, Sorted: true})
	if err != nil {
		return backend.State{}, errLossy(rpc.AsError(err).Message)
	}
	if cap(data) > 2*len(data)+64 { // the state has shrunk
		data = bytes.Clone(data)
	}
	return backend.State{Data: data, Schema: c.Schema, Native: true}, nil
}

func errLossy(why string) *rpc.Error {
	return rpc.Errorf(rpc.Internal, "was not changed, because it would not survive its encoding: %s", why)
}

// isExact reports whether t has no pointers, interfaces, custom encodings or recursion. outer lists the
// types that contain it.
func isExact(t reflect.Type, outer []reflect.Type) bool {
	if slices.Contains(outer, t) || isOpaque(t) {
		return t == reflect.TypeFor[time.Time]()
	}
	switch outer = append(outer, t); t.Kind() {
	case reflect.Pointer, reflect.Interface:
		return false
	case reflect.Map:
		key := t.Key().Kind()
		return (key == reflect.String || key <= reflect.Uintptr) && isExact(t.Key(), outer) && isExact(t.Elem(), outer)
	case reflect.Slice, reflect.Array:
		return isExact(t.Elem(), outer)
	case reflect.Struct:
		return !slices.ContainsFunc(dataFields(t), func(f reflect.StructField) bool { return !isExact(f.Type, outer) })
	}
	return true
}

// isOpaque reports whether t has a custom encoding.
func isOpaque(t reflect.Type) bool {
	return encoderOf(t) != "" || t.Kind() == reflect.Struct && isRegistered(t)
}
