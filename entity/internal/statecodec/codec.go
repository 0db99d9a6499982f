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

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

// Codec converts the states of one kind. Values are pointers to Type. Its errors continue the sentence "the
// state of KIND KEY". Set its fields before its first use; it is then safe for concurrent use.
type Codec struct {
	Type    reflect.Type
	Schema  uint32
	Migrate func(from uint32, state []byte) (any, error) // may be nil

	kind   string
	codec  *rpc.Codec
	strict *rpc.Codec // refuses unknown fields
	exact  bool       // every small value of Type survives its encoding
	shapes sync.Map   // reflect.Type → *shape
}

// A state within these limits, in bytes, cannot exceed the memory that the decoder may allocate.
const (
	maxUnchecked = 64 << 10 // its encoding
	maxElement   = 256      // each element of a slice or map
)

// New returns the codec of S, or an error if its type shows that values would lose data. It panics if S
// cannot be encoded at all.
func New[S any](kind string) (*Codec, error) {
	return newCodec(kind, reflect.TypeFor[S](), rpc.NewCodec[S](kind, "state"))
}

func newCodec(kind string, t reflect.Type, codec *rpc.Codec) (*Codec, error) {
	c := &Codec{Type: t, Schema: 1, kind: kind, codec: codec, strict: codec.Strict()}
	c.exact = isExact(c.Type, nil)
	return c, stateCheck{}.check(c.Type, kind)
}

// Initial returns the zero value, encoded.
func (c *Codec) Initial() (backend.State, *rpc.Error) {
	return c.EncodeValue(reflect.New(c.Type).Interface())
}

// EncodeValue encodes a value that has no predecessor, such as a row.
func (c *Codec) EncodeValue(value any) (backend.State, *rpc.Error) {
	s, invalid := c.encode(value, 0)
	if invalid != nil {
		return s, invalid
	}
	return s, c.verify(value, s.Data)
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
		if value, invalid = c.decodeAsIs(s); invalid != nil {
			return nil, invalid
		}
	}
	if s.Schema < c.Schema {
		migrated, invalid := c.encode(value, len(s.Data))
		if invalid != nil {
			return nil, invalid.After(0) // the call is not at fault, and a deploy can fix the migration
		}
		*s = migrated
	}
	return value, nil
}

// decodeAsIs decodes a state without a conversion. It fails if a field seems to be renamed, or a new schema would drop one.
func (c *Codec) decodeAsIs(s *backend.State) (any, *rpc.Error) {
	value, hasUnknown, err := c.decodeChecked(s.Data, s.Native)
	switch {
	case err != nil:
		return nil, rpc.Errorf(rpc.Internal, "does not fit its type: %v; %s.DeleteState deletes it", err, c.kind)
	case !hasUnknown:
		return value, nil
	}
	reencoded, _ := c.encode(value, len(s.Data)) // a zero value may have no encoding
	if s.Schema < c.Schema {
		if field := droppedData(c.Type, s.Data, reencoded.Data); field != "" {
			return nil, rpc.Errorf(rpc.Internal, "has data in the field %.128s, which schema version %d lacks; "+
				"give entity.Schema a function that converts the field, or omits it", field, c.Schema)
		}
	} else if from, to := renamedField(c.Type, s.Data, reencoded.Data); from != "" {
		return nil, rpc.Errorf(rpc.Unavailable, "has the unknown field %.128s, and lacks %.128s; upgrade the node, "+
			"or if you have renamed the field, raise entity.Schema, with a function that converts it", from, to).After(time.Second)
	}
	return value, nil
}

// decodeChecked also reports whether data may have a field that Type lacks. Native data has none.
func (c *Codec) decodeChecked(data []byte, isNative bool) (value any, hasUnknown bool, err error) {
	if !isNative {
		if value, err = c.strict.Decode(data); err == nil {
			return value, false, nil
		}
	}
	value, err = c.codec.Decode(data)
	return value, !isNative, err
}

// Encode returns the state for a value that Decode has returned for before, and that a handler may have
// modified since.
func (c *Codec) Encode(value any, before backend.State) (after backend.State, changed bool, invalid *rpc.Error) {
	if after, invalid = c.encode(value, len(before.Data)); invalid != nil || bytes.Equal(after.Data, before.Data) {
		return before, false, invalid
	}
	// The same value may have had another encoding: in another process, or by a marshaller that ranges over a map.
	if !before.Native || !c.exact && len(after.Data) == len(before.Data) {
		original, invalid := c.Decode(&before)
		if invalid != nil {
			return before, false, invalid
		}
		reencoded, _ := c.encode(original, len(before.Data)) // a zero value may have no encoding
		if bytes.Equal(after.Data, reencoded.Data) || !c.exact && reflect.DeepEqual(value, original) {
			return before, false, nil
		}
		if field := droppedField(c.Type, before.Data, reencoded.Data); field != "" {
			return before, false, rpc.Errorf(rpc.Unavailable,
				"has the field %.128s, which this node would drop; upgrade the node, or to remove the field, raise entity.Schema, with a function that omits it", field).After(time.Second)
		}
	}
	return after, true, c.verify(value, after.Data)
}

// Check fails unless handlers can read and change a state that this codec has not encoded. It returns its own encoding.
func (c *Codec) Check(data []byte) ([]byte, *rpc.Error) {
	value, err := c.codec.Decode(data)
	if err != nil {
		return nil, rpc.Errorf(rpc.InvalidArgument, "does not fit its type: %v", err)
	}
	reencoded, invalid := c.EncodeValue(value)
	if invalid != nil {
		return nil, invalid
	}
	if field := droppedField(c.Type, data, reencoded.Data); field != "" {
		return nil, rpc.Errorf(rpc.InvalidArgument, "has the unknown field %.128s", field)
	}
	return reencoded.Data, nil
}

// verify checks that data decodes to value, unless the type proves it.
func (c *Codec) verify(value any, data []byte) *rpc.Error {
	if c.exact && len(data) <= maxUnchecked {
		return nil
	}
	decoded, err := c.codec.Decode(data)
	if err != nil {
		return errLossy("it cannot be decoded: " + err.Error())
	}
	if difference := (&comparison{shapes: &c.shapes}).values(reflect.ValueOf(value), reflect.ValueOf(decoded)); difference != "" {
		return errLossy(c.kind + difference)
	}
	return nil
}

// encode is deterministic. size estimates the result's.
func (c *Codec) encode(value any, size int) (backend.State, *rpc.Error) {
	data, err := c.codec.EncodeSorted(make([]byte, 0, size+size/8+8), value, wire.MaxBody)
	if err != nil {
		return backend.State{}, errLossy(rpc.AsError(err).Message)
	}
	if cap(data) > 2*len(data)+64 { // the state has shrunk
		data = bytes.Clone(data)
	}
	return backend.State{Data: data, Schema: c.Schema, Native: true}, nil
}

// errLossy forbids retries, because the handler would write the same value again.
func errLossy(why string) *rpc.Error {
	return rpc.Errorf(rpc.Internal, "was not changed, because it would not survive its encoding: %s", why).After(rpc.NeverRetry)
}

// isExact reports whether t has no pointers, interfaces, custom encodings, recursion or large elements.
// outer lists the types that contain it.
func isExact(t reflect.Type, outer []reflect.Type) bool {
	if slices.Contains(outer, t) || isOpaque(t) {
		return t == reflect.TypeFor[time.Time]()
	}
	outer = append(outer, t)
	switch t.Kind() {
	case reflect.Pointer, reflect.Interface:
		return false
	case reflect.Map:
		key := t.Key().Kind()
		return (key == reflect.String || key <= reflect.Uintptr) && isExact(t.Key(), outer) && t.Elem().Size() <= maxElement && isExact(t.Elem(), outer)
	case reflect.Slice, reflect.Array:
		return t.Elem().Size() <= maxElement && isExact(t.Elem(), outer)
	case reflect.Struct:
		return !slices.ContainsFunc(dataFields(t), func(f reflect.StructField) bool { return !isExact(f.Type, outer) })
	}
	return true
}

// isOpaque reports whether t has a custom encoding.
func isOpaque(t reflect.Type) bool {
	return encoderOf(t) != "" || decoderOf(t) != "" || t.Kind() == reflect.Struct && isRegistered(t)
}
