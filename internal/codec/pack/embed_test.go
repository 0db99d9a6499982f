package pack

import (
	"reflect"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

type (
	hid    struct{ A, B int }
	Seen   struct{ A, C int }
	hidNum int
	SeenMy map[string]int
	// hidText and SeenText encode themselves. A struct that embeds both does not.
	hidText  struct{ D int }
	SeenText struct{ E int }
)

func (hidText) MarshalText() ([]byte, error)   { return []byte("hidden"), nil }
func (*hidText) UnmarshalText(b []byte) error  { return nil }
func (SeenText) MarshalText() ([]byte, error)  { return []byte("seen"), nil }
func (*SeenText) UnmarshalText(b []byte) error { return nil }

// Embedded types with exported and unexported names, as values and as pointers, with each form of
// tag.
func TestEmbeddedAsJSON(t *testing.T) {
	t.Parallel()
	h, s := hid{1, 2}, Seen{3, 4}
	asJSON(t, struct{ hid }{h})
	asJSON(t, struct{ Seen }{s})
	asJSON(t, struct {
		hid `json:"in"`
	}{h})
	asJSON(t, struct {
		Seen `json:"in"`
	}{s})
	asJSON(t, struct {
		hid `json:",omitempty"`
	}{h})
	asJSON(t, struct {
		Seen `json:",omitzero"`
	}{})
	asJSON(t, struct {
		hid `json:"in,omitempty"`
		A   int
	}{h, 5})
	asJSON(t, struct {
		hid `json:"-"`
		Seen
	}{h, s})
	asJSON(t, struct {
		//nolint:staticcheck // SA5008: this odd tag is what the test is about
		hid  `json:"-,"`
		Seen `json:"A"`
	}{h, s})
	asJSON(t, struct {
		hid  `json:"x"`
		Seen `json:"y"`
		A    int
	}{h, s, 5})
	asJSON(t, struct {
		hid `json:"A"`
		Seen
	}{h, s})
	asJSON(t, struct {
		hidNum `json:"n"`
		SeenMy `json:"m"`
		N      int
	}{1, SeenMy{"k": 2}, 3})
	asJSON(t, struct {
		hidNum
		SeenMy
		*Number14
	}{1, SeenMy{"k": 2}, nil})
	asJSON(t, struct {
		hidText
		SeenText `json:"x"`
	}{hidText{1}, SeenText{2}})
	asJSON(t, struct {
		In struct {
			hid `json:"hid"`
		} `json:"in"`
	}{})
	asJSON(t, struct {
		*Seen `json:"p"`
	}{&s})
	asJSON(t, struct {
		*Seen `json:"p,omitempty"`
		A     int
	}{nil, 1})
}

// Some fields exist for encoding/json, but it cannot read or write them. They are encoded here like
// any others.
func TestHiddenFields(t *testing.T) {
	t.Parallel()
	type all struct {
		*hid     `json:"p"`
		hidText  `json:"text"`
		SeenText `json:"seen"`
		link     `json:"link,omitzero"`
	}
	ts := newTypes()
	for _, v := range []all{{hid: &hid{1, 2}, link: link{V: 5}}, {}} {
		b, err := ts.Append(nil, &v, room())
		if err != nil {
			t.Fatal(err)
		}
		var back all
		if err := ts.Decode(b, &back); err != nil || !reflect.DeepEqual(back, v) {
			t.Errorf("% x arrives as %+v, %v; want %+v", b, back, err, v)
		}
	}
}

// structs draws struct types whose fields have only a few different names. Some of the fields are
// embedded structs or pointers to them.
func structs(depth int) *rapid.Generator[reflect.Type] {
	return rapid.Custom(func(t *rapid.T) reflect.Type {
		var fields []reflect.StructField
		for _, name := range rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"A", "B", "C", "D"}), 1, 3, rapid.ID).Draw(t, "names") {
			f := reflect.StructField{Name: name, Type: reflect.TypeFor[int]()}
			if depth > 0 && rapid.Bool().Draw(t, "embedded") {
				f.Type, f.Anonymous = structs(depth-1).Draw(t, "struct"), true
				if rapid.Bool().Draw(t, "pointer") {
					f.Type = reflect.PointerTo(f.Type)
				}
			}
			f.Tag = rapid.SampledFrom([]reflect.StructTag{
				"", "", "", `json:"A"`, `json:"x"`, `json:"-"`, `json:"-,"`, `json:",omitempty"`, `json:"B,omitzero"`, `json:",omitzero"`,
			}).Draw(t, "tag")
			fields = append(fields, f)
		}
		return reflect.StructOf(fields)
	})
}

// fill gives each number in v a different value, and allocates some of the pointers.
func fill(t *rapid.T, v reflect.Value, next *int64) {
	switch v.Kind() {
	case reflect.Int:
		*next++
		v.SetInt(*next % 5)
	case reflect.Pointer:
		if rapid.Bool().Draw(t, "made") {
			v.Set(reflect.New(v.Type().Elem()))
			fill(t, v.Elem(), next)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			fill(t, v.Field(i), next)
		}
	}
}

// A struct has the fields that encoding/json finds, or is refused because two have the same name.
func TestAnyStructAsJSON(t *testing.T) {
	t.Parallel()
	same, refused := 0, 0
	rapid.Check(t, func(rt *rapid.T) {
		typ := structs(2).Draw(rt, "type")
		ts := newTypes()
		if err := ts.Check(typ); err != nil {
			if refused++; !strings.Contains(err.Error(), "have one name") {
				rt.Fatalf("%v: %v", typ, err)
			}
			return
		}
		same++
		v := reflect.New(typ)
		fill(rt, v.Elem(), new(int64))
		asJSON(rt, v.Elem().Interface())
	})
	if same < refused/4 {
		t.Errorf("%d types are refused, and only %d are not", refused, same)
	}
}
