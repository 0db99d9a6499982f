package pack

import (
	"errors"
	"testing"
)

// panicker is a text that fails, or panics, when it is encoded or decoded.
type panicker string

func (f panicker) blow() error {
	switch f {
	case "fails":
		return errors.New("fails")
	case "panics":
		panic("panics")
	}
	return nil
}

func (f panicker) MarshalText() ([]byte, error)  { return []byte(f), f.blow() }
func (f *panicker) UnmarshalText(b []byte) error { *f = panicker(b); return f.blow() }

// places has a T in every kind of place.
type places[T any] struct {
	First T
	Ptr   *T
	List  []T
	Fixed [2]T
	Named map[string]T
	ByNum map[int]T
	Tuple struct {
		_msgpack struct{} `msgpack:",as_array"`
		A, B     T
	}
	Deep []map[string][]struct{ Last T } `msgpack:"deep"`
	Any  any
}

// placed returns places with v at the place of that number, of nine.
func placed[T any](number int, v T) *places[T] {
	var nilLen T
	p := &places[T]{List: []T{nilLen, nilLen}, Deep: []map[string][]struct{ Last T }{nil, {"k": {{}, {}}}}}
	switch number {
	case 0:
		p.First = v
	case 1:
		p.Ptr = &v
	case 2:
		p.List[1] = v
	case 3:
		p.Fixed[1] = v
	case 4:
		p.Named = map[string]T{"x y": v}
	case 5:
		p.ByNum = map[int]T{-70000: v}
	case 6:
		p.Tuple.B = v
	case 7:
		p.Deep[1]["k"][1].Last = v
	case 8:
		p.Any = map[string]any{"a": []any{1, v}}
	}
	return p
}

// A panic in a custom marshaller has the same field path as an error that it returns.
func TestPanicsReportFieldPath(t *testing.T) {
	text, fused := codecOf[places[string]](t), codecOf[places[panicker]](t)
	pathOf := func(what string, err error, panics bool) string {
		t.Helper()
		var at *PathError
		var p *PanicError
		if !errors.As(err, &at) || errors.As(err, &p) != panics {
			t.Fatalf("%s: %v", what, err)
		}
		return at.Path()
	}
	for i, want := range []string{"First", "Ptr", "List[1]", "Fixed[1]", `Named["x y"]`, "ByNum[-70000]", "Tuple.B", `deep[1]["k"][1].Last`, `Any["a"][1]`} {
		for _, sorted := range []bool{false, true} {
			for _, how := range []panicker{"fails", "panics"} {
				b, err := fused.Append([]byte("before"), placed(i, how), Bounds{Size: 1 << 20, Sorted: sorted})
				if got := pathOf("encoding", err, how == "panics"); got != want || string(b) != "before" {
					t.Errorf("encoding: %s %s at %s, want %s", b, how, got, want)
				}
			}
		}
		if want[:3] == "Any" {
			continue // what comes there is no fuse
		}
		for _, how := range []string{"fails", "panics"} {
			_, err := fused.Decode(encoded(t, text, nil, placed(i, how)))
			if got := pathOf("decoding", err, how == "panics"); got != want {
				t.Errorf("decoding: %s at %s, want %s", how, got, want)
			}
		}
	}
}
