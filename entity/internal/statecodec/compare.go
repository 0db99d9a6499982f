package statecodec

import (
	"fmt"
	"reflect"
	"sync"

	"github.com/meshnode/meshnode/rpc"
)

// comparison compares a state with its decoded copy. The state is encodable, which rules out cycles.
//
// Its methods return the path of the first difference that a handler could observe, followed by a
// description, or "". They ignore harmless ones: nil versus empty, and a time's zone.
type comparison struct {
	shapes  *sync.Map
	structs map[reference]bool // those that pointers have led to
}

type reference struct {
	address uintptr
	typ     reflect.Type
}

// shape caches what reflection is slow to tell about a type.
type shape struct {
	exact, opaque bool
	fields        []reflect.StructField
}

func (c *comparison) shapeOf(t reflect.Type) *shape {
	if s, ok := c.shapes.Load(t); ok {
		return s.(*shape)
	}
	s := &shape{exact: isExact(t, nil), opaque: isOpaque(t)}
	if t.Kind() == reflect.Struct {
		s.fields = dataFields(t)
	}
	c.shapes.Store(t, s)
	return s
}

func (c *comparison) values(before, after reflect.Value) string {
	switch s, kind := c.shapeOf(before.Type()), before.Kind(); {
	case s.exact:
	case kind == reflect.Interface || kind == reflect.Pointer:
		return c.references(before, after)
	case s.opaque:
		return differs(before.CanInterface() && byteCounts(before) != byteCounts(after))
	case kind == reflect.Struct:
		for _, f := range s.fields {
			if d := c.values(before.Field(f.Index[0]), after.Field(f.Index[0])); d != "" {
				return "." + f.Name + d
			}
		}
	case before.Len() != after.Len():
		return differs(true)
	case kind == reflect.Map:
		for key, value := range before.Seq2() {
			d := " comes back under a different key"
			if other := after.MapIndex(key); other.IsValid() {
				d = c.values(value, other)
			}
			if d != "" {
				return fmt.Sprintf("[%.40s]%s", fmt.Sprintf("%#v", key), d)
			}
		}
	default:
		for i := range before.Len() {
			if d := c.values(before.Index(i), after.Index(i)); d != "" {
				return fmt.Sprintf("[%d]%s", i, d)
			}
		}
	}
	return ""
}

// references compares two pointers or interfaces. Two pointers to one struct would become two structs,
// which then change separately.
func (c *comparison) references(before, after reflect.Value) string {
	if before.IsNil() || after.IsNil() {
		return differs(before.IsNil() != after.IsNil())
	}
	t := before.Elem().Type()
	if t != after.Elem().Type() {
		return fmt.Sprintf(" holds %v, which comes back as %v", t, after.Elem().Type())
	} else if before.Type() == reflect.TypeFor[error]() { // it is only a text
		return ""
	}
	if before.Kind() == reflect.Pointer && t.Kind() == reflect.Struct && t.Size() > 0 && !c.shapeOf(t).opaque {
		ref := reference{before.Pointer(), t}
		if c.structs[ref] {
			return fmt.Sprintf(" shares a %v with another field, and comes back as a copy", t)
		}
		if c.structs == nil {
			c.structs = map[reference]bool{}
		}
		c.structs[ref] = true
	}
	return c.values(before.Elem(), after.Elem())
}

// byteCounts summarizes a custom encoding regardless of its order, because a marshaller may write the
// entries of a map in any.
func byteCounts(v reflect.Value) (counts [256]int32) {
	addressable := reflect.New(v.Type())
	addressable.Elem().Set(v)
	encoded, _ := rpc.Encode(nil, addressable.Interface())
	for _, b := range encoded {
		counts[b]++
	}
	return counts
}

func differs(yes bool) string {
	if yes {
		return " comes back with a different value"
	}
	return ""
}
