package statecodec

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// droppedField compares two encoded values of type t, and returns the path of a map entry that only before
// has, or "". A null does not count, nor does the empty value of a field that t has, which omitempty drops.
func droppedField(t reflect.Type, before, after []byte) string {
	return findInMaps(t, before, after, func(t reflect.Type, old, now members) string {
		return firstMissing(old, now, func(name string) bool {
			return old[name].IsValid() && (memberType(t, name) == nil || !isEmpty(old[name]))
		})
	})
}

// droppedData is droppedField for the entries that are not zero.
func droppedData(t reflect.Type, before, after []byte) string {
	return findInMaps(t, before, after, func(_ reflect.Type, old, now members) string {
		return firstMissing(old, now, func(name string) bool { return hasData(old[name]) })
	})
}

// renamedField finds a struct that has an unknown field before, and gains another that the type always writes. It returns
// the path of the former and the name of the latter.
func renamedField(t reflect.Type, before, after []byte) (from, to string) {
	from = findInMaps(t, before, after, func(t reflect.Type, old, now members) string {
		if to = firstMissing(now, old, func(string) bool { return true }); to == "" {
			return ""
		}
		return firstMissing(old, now, func(name string) bool { return memberType(t, name) == nil && hasData(old[name]) })
	})
	return from, to
}

// members has the values of a decoded map by the text of their keys.
type members = map[string]reflect.Value

// firstMissing returns the path of the first key that is in some but not in others, or "". It skips keys for which counts is false.
func firstMissing(some, others members, counts func(name string) bool) string {
	for _, name := range slices.Sorted(maps.Keys(some)) {
		if _, ok := others[name]; !ok && counts(name) {
			return "." + name
		}
	}
	return ""
}

// finder compares a map of type t before and after its re-encoding. It returns the path of an offending key, or "".
type finder func(t reflect.Type, old, now members) string

// findInMaps applies find to the maps that two encoded values have at the same place, until it finds a member.
func findInMaps(t reflect.Type, before, after []byte, find finder) string {
	var old, now any
	if before == nil || bytes.Equal(before, after) || rpc.Decode(before, &old) != nil || rpc.Decode(after, &now) != nil {
		return ""
	}
	return find.walk(t, reflect.ValueOf(old), reflect.ValueOf(now))
}

func (find finder) walk(t reflect.Type, before, after reflect.Value) string {
	switch {
	case before.Kind() != after.Kind():
	case before.Kind() == reflect.Slice && before.Type().Elem().Kind() == reflect.Interface && before.Type() == after.Type():
		for i := range min(before.Len(), after.Len()) {
			if path := find.walk(memberType(t, ""), before.Index(i).Elem(), after.Index(i).Elem()); path != "" {
				return fmt.Sprintf("[%d]%s", i, path)
			}
		}
	case before.Kind() == reflect.Map:
		old := withoutAliases(t, entries(before))
		now := entries(after)
		if path := find(t, old, now); path != "" {
			return path
		}
		for _, name := range slices.Sorted(maps.Keys(old)) {
			if path := find.walk(memberType(t, name), old[name], now[name]); path != "" {
				return "." + name + path
			}
		}
	}
	return ""
}

// memberType returns the type of t's elements, or of its field with an encoded name. It returns nil if t is
// nil, or has no such field.
func memberType(t reflect.Type, name string) reflect.Type {
	_, member := memberOf(t, name)
	return member
}

// memberOf is memberType, and also returns the name that the member is written with, which differs for an alias.
func memberOf(t reflect.Type, name string) (written string, member reflect.Type) {
	for t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch {
	case t == nil || t.Kind() == reflect.Interface:
		return name, t
	case t.Kind() == reflect.Map || t.Kind() == reflect.Slice || t.Kind() == reflect.Array:
		return name, t.Elem()
	case t.Kind() == reflect.Struct:
		written = name
		for _, f := range reflect.VisibleFields(t) {
			tag := strings.Split(strings.ReplaceAll(tagOf(f), "'", ""), ",")
			switch own := cmp.Or(tag[0], f.Name); {
			case !f.IsExported():
			case own == name:
				return name, f.Type
			case slices.Contains(tag[1:], "alias:"+name):
				written = own
				member = f.Type
			}
		}
		return written, member
	}
	return name, nil
}

// withoutAliases gives the members of a value of type t the names that they are written with.
func withoutAliases(t reflect.Type, old members) members {
	renamed := make(members, len(old))
	for name, value := range old {
		written, _ := memberOf(t, name)
		renamed[written] = value
	}
	return renamed
}

func entries(m reflect.Value) members {
	all := make(members, m.Len())
	for key, value := range m.Seq2() {
		all[fmt.Sprint(key)] = reflect.ValueOf(value.Interface())
	}
	return all
}

// hasData reports whether a decoded value is more than the encoding of a zero value. A struct is a map of its fields.
func hasData(v reflect.Value) bool {
	if v.Kind() == reflect.Map {
		return slices.ContainsFunc(slices.Collect(maps.Values(entries(v))), hasData)
	}
	if v.Kind() == reflect.Struct {
		t, isTime := reflect.TypeAssert[time.Time](v)
		return !isTime || !t.IsZero()
	}
	return v.IsValid() && !isEmpty(v)
}

func isEmpty(v reflect.Value) bool {
	return v.IsZero() || (v.Kind() == reflect.Map || v.Kind() == reflect.Slice) && v.Len() == 0
}
