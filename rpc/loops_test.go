package rpc

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

// scriptedValue is a value whose marshalling methods run a given function.
type scriptedValue struct{ does func() error }

func (s *scriptedValue) MarshalText() ([]byte, error) { return nil, s.does() }
func (s *scriptedValue) UnmarshalText([]byte) error   { return s.does() }

// hostileFailures returns functions that fail with errors that wrap themselves or whose methods
// panic.
func hostileFailures() map[string]func() error {
	circle := map[string]any{}
	circle["self"] = circle
	loop := &lazy{}
	loop.In = loop
	var nothing *odd
	return map[string]func() error{
		"panics with a map in itself":   func() error { panic(circle) },
		"panics with an endless error":  func() error { panic(loop) },
		"panics with a typed nil":       func() error { panic(nothing) },
		"unwraps to itself":             func() error { return &odd{Text: "x", OnUnwrap: func(o *odd) error { return o }} },
		"unwraps to itself, in another": func() error { return fmt.Errorf("%w", &odd{OnUnwrap: func(o *odd) error { return o }}) },
		"its text is endless, too":      func() error { return loop },
		"forks without end":             func() error { return &forked{} },
		"a typed nil":                   func() error { return nothing },
		"its Is panics":                 func() error { return &odd{OnIs: func(error) bool { panic("no") }} },
	}
}

type deepKeys struct{ M map[string]any }

// An error from a value's own methods may contain itself or unwrap without end. Encoding and
// decoding must still return an error.
func TestMarshallerReturnsCyclicError(t *testing.T) {
	t.Parallel()
	for name, does := range hostileFailures() {
		for _, v := range []any{&scriptedValue{does}, &struct{ In []*scriptedValue }{[]*scriptedValue{{does}}}, map[string]any{"k": &scriptedValue{does}}} {
			_, err := Encode(nil, v)
			if CodeOf(err) != InvalidArgument || !strings.Contains(err.Error(), typeName(v)) || strings.Contains(err.Error(), "PathError") {
				t.Errorf("%s: encoding %T gives %v", name, v, err)
			}
		}
		for _, c := range []struct {
			value any
			body  string
		}{{&scriptedValue{does}, "\xa1x"}, {&struct{ In []*scriptedValue }{[]*scriptedValue{{does}}}, "\x81\xa2In\x91\xa1x"}} {
			err := Decode([]byte(c.body), c.value)
			if err == nil || len(err.Error()) < 10 || errors.Is(err, NotFound) {
				t.Errorf("%s: decoding %T gives %v", name, c.value, err)
			}
		}
	}
	circle := map[string]any{}
	circle["self"] = circle
	_, err := Encode(nil, map[any]any{&deepKeys{circle}: 1})
	if CodeOf(err) != InvalidArgument {
		t.Errorf("a key that holds itself gives %v", err)
	}
}
