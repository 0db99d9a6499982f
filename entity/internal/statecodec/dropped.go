package statecodec

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/rpc"
)

// droppedField compares two encoded values of type t, and returns the path of a map entry that only before
// has, or "". A null does not count, nor does the empty value of a field that t has, which omitempty drops.
func droppedField(t reflect.Type, before, after []byte) string {
	var old, now any
	if before == nil || bytes.Equal(before, after) || rpc.Decode(before, &old) != nil || rpc.Decode(after, &now) != nil {
		return ""
	}
	return droppedPath(t, reflect.ValueOf(old), reflect.ValueOf(now))
}

func droppedPath(t reflect.Type, before, after reflect.Value) string {
	switch {
	case before.Kind() != after.Kind():
	case before.Kind() == reflect.Slice && before.Type().Elem().Kind() == reflect.Interface && before.Type() == after.Type():
		for i := range min(before.Len(), after.Len()) {
			if path := droppedPath(memberType(t, ""), before.Index(i).Elem(), after.Index(i).Elem()); path != "" {
				return fmt.Sprintf("[%d]%s", i, path)
			}
		}
	case before.Kind() == reflect.Map:
		old := entries(before)
		now := entries(after)
		for _, name := range slices.Sorted(maps.Keys(old)) {
			kept, ok := now[name]
			member := memberType(t, name)
			isLost := !ok && old[name].IsValid() && (member == nil || !isEmpty(old[name]))
			if path := droppedPath(member, old[name], kept); path != "" || isLost {
				return "." + name + path
			}
		}
	}
	return ""
}

// memberType returns the type of t's elements, or of its field with an encoded name. It returns nil if t is
// nil, or has no such field.
func memberType(t reflect.Type, name string) reflect.Type {
	for t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch {
	case t == nil || t.Kind() == reflect.Interface:
		return t
	case t.Kind() == reflect.Map || t.Kind() == reflect.Slice || t.Kind() == reflect.Array:
		return t.Elem()
	case t.Kind() == reflect.Struct:
		for _, f := range reflect.VisibleFields(t) {
			if tag, _, _ := strings.Cut(tagOf(f), ","); f.IsExported() && cmp.Or(tag, f.Name) == name {
				return f.Type
			}
		}
	}
	return nil
}

// entries returns the values of a decoded map by the text of their keys.
func entries(m reflect.Value) map[string]reflect.Value {
	all := make(map[string]reflect.Value, m.Len())
	for key, value := range m.Seq2() {
		all[fmt.Sprint(key)] = reflect.ValueOf(value.Interface())
	}
	return all
}

func isEmpty(v reflect.Value) bool {
	return v.IsZero() || (v.Kind() == reflect.Map || v.Kind() == reflect.Slice) && v.Len() == 0
}
