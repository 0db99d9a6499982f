package pack

import (
	"context"
	"reflect"
	"strings"
)

// hiddenField is a field that is not encoded, although it may hold data.
type hiddenField struct {
	of   reflect.Type
	name string
}

// maxHiddenDepth ends the search for hidden fields in a value that contains itself.
const maxHiddenDepth = 2 * sampleDepth

// eachHidden visits the hidden fields in an addressable value, and may change them. It leaves out the nested types that
// have an encoding of their own, because those are checked by themselves.
func (c *compiler) eachHidden(v reflect.Value, visit func(hiddenField, reflect.Value)) {
	c.visitHidden(v, maxHiddenDepth, visit)
}

func (c *compiler) visitHidden(v reflect.Value, depth int, visit func(hiddenField, reflect.Value)) {
	enter := func(part reflect.Value) {
		if depth > 0 && ownEncodingOf(part) == nil && !c.encodesItself(part.Type()) && !c.types.ignoresUnexported(part.Type()) {
			c.visitHidden(part, depth-1, visit)
		}
	}
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			enter(v.Elem())
		}
	case reflect.Slice, reflect.Array:
		if v.Len() > 0 { // A sample sets no other element.
			enter(v.Index(0))
		}
	case reflect.Map:
		for _, key := range v.MapKeys() {
			elem := reflect.New(v.Type().Elem()).Elem()
			elem.Set(v.MapIndex(key))
			enter(elem)
			v.SetMapIndex(key, elem)
		}
	case reflect.Struct:
		for f, value := range v.Fields() {
			isEmbeddedStruct := f.Anonymous && indirect(f.Type).Kind() == reflect.Struct
			switch _, skip, _ := c.tag(f); {
			case c.holdsNoData(f):
			case skip, !f.IsExported() && !isEmbeddedStruct:
				visit(hiddenField{v.Type(), f.Name}, settable(value))
			default:
				enter(settable(value))
			}
		}
	}
}

// holdsNoData reports whether a field cannot hold data, or its tag msgpack:"-" says that a loss is intended. "XXX_" marks the
// bookkeeping of old protobuf generators; see addUnknownFields.
func (c *compiler) holdsNoData(f reflect.StructField) bool {
	isEmpty := f.Name == "_" || f.Type.Size() == 0 || f.Type.Kind() == reflect.Func || f.Type == reflect.TypeFor[context.Context]()
	return isEmpty || isHandle(f.Type) || f.Tag.Get(c.types.cfg.Tag) == "-" || strings.HasPrefix(f.Name, "XXX_")
}

// dropHidden zeroes the hidden fields of an addressable value, as sending it would.
func (c *compiler) dropHidden(v reflect.Value) {
	c.eachHidden(v, func(_ hiddenField, value reflect.Value) { value.SetZero() })
}

// hiddenIn returns the hidden fields of an addressable value, and those of them that are not zero.
func (c *compiler) hiddenIn(v reflect.Value) (all, set []hiddenField) {
	c.eachHidden(v, func(f hiddenField, value reflect.Value) {
		all = append(all, f)
		if !value.IsZero() {
			set = append(set, f)
		}
	})
	return all, set
}

func indirect(t reflect.Type) reflect.Type {
	if t.Kind() == reflect.Pointer {
		return t.Elem()
	}
	return t
}
