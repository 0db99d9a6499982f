package pack

import (
	"errors"
	"reflect"
	"testing"
)

type (
	// link contains itself through a field that its own method can omit.
	link struct {
		V    int
		Next *link `json:"next,omitzero"`
	}
	// Tree contains itself through a list, and Knot through a map.
	Tree   []Branch
	Branch struct {
		Name string
		Sub  Tree `json:",omitzero"`
	}
	Knot struct {
		N  int
		By map[string]Knot `json:",omitzero"`
		At zeroKnots       `json:",omitzero"`
	}
	zeroKnots map[string]*Knot
)

func (l link) IsZero() bool       { return l.V == 0 && l.Next == nil }
func (t Tree) IsZero() bool       { return len(t) == 0 }
func (z *zeroKnots) IsZero() bool { return len(*z) == 0 }

// A type may contain itself through a field with a method of its own. Its values are encoded
// completely, wherever its plan begins.
func TestRecursiveOmitzero(t *testing.T) {
	t.Parallel()
	chain := &link{1, &link{2, &link{3, nil}}}
	tree := Tree{{"a", Tree{{"b", nil}, {"c", Tree{{"d", nil}}}}}}
	knot := Knot{1, map[string]Knot{"x": {N: 2}}, zeroKnots{"y": {N: 3, At: zeroKnots{"z": {N: 4}}}}}
	asJSON(t, struct{ Root *link }{chain})
	asJSON(t, chain)
	asJSON(t, *chain)
	asJSON(t, struct{ Root Tree }{tree})
	asJSON(t, tree)
	asJSON(t, tree[0])
	asJSON(t, knot)
	asJSON(t, knot.At)
	asJSON(t, struct{ In any }{map[string]any{"x": 1.5}})
	asJSON(t, []Knot{knot, {}})
}

type (
	// keyed cannot be a key because of its pointer, which leads to a map with such keys.
	keyed struct{ P *map[keyed]int }
	// ownKey can be a key, because it encodes itself.
	ownKey struct{ P *map[ownKey]int }
)

func (ownKey) MarshalText() ([]byte, error) { return []byte("key"), nil }

// Whether a type can be a key does not depend on where its plan begins.
func TestRecursiveKeys(t *testing.T) {
	t.Parallel()
	const why = "a map with keys of type pack.keyed cannot travel"
	wantUnsupported[map[keyed]int](t, why)
	wantUnsupported[keyed](t, "P: "+why)
	wantUnsupported[struct{ K keyed }](t, "K.P: "+why)
	for _, typ := range []reflect.Type{reflect.TypeFor[map[ownKey]int](), reflect.TypeFor[ownKey](), reflect.TypeFor[struct{ K ownKey }]()} {
		if err := newTypes().Check(typ); err != nil {
			t.Errorf("%v: %v", typ, err)
		}
	}
}

type (
	known struct{ In *inKnown }
	// inKnown cannot be encoded, but known can, because it is registered with the library.
	inKnown struct {
		Back *back
		Done func()
	}
	back struct{ To *inKnown }
)

// noMethods is a library whose interfaces no type implements.
type noMethods struct{ Library }

func (noMethods) Methods(reflect.Type) (encodes, decodes bool) { return false, false }

// The failed plan of one type does not affect other types.
func TestFailedPlans(t *testing.T) {
	t.Parallel()
	ts := New(Config{Tag: "msgpack", Fallback: "json", MaxDepth: maxDepth, Library: noMethods{}})
	if err := ts.Register(reflect.TypeFor[known]()); err != nil {
		t.Fatal(err)
	}
	if err := ts.Check(reflect.TypeFor[struct{ K known }]()); err != nil {
		t.Error(err)
	}
	err := ts.Check(reflect.TypeFor[struct {
		K    known
		Back *back
	}]())
	if !errors.Is(err, errUnsupported) {
		t.Errorf("a func behind a type that was met before: %v", err)
	}
}
