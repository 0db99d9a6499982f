package statecodec

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/rpc"
)

// level has a decoder that does not read what its kind writes.
type level int

func (*level) UnmarshalText([]byte) error { return errors.New("unknown level") }

// blob keeps the argument of its unmarshaller.
type blob []byte

func (b blob) MarshalBinary() ([]byte, error)   { return b, nil }
func (b *blob) UnmarshalBinary(in []byte) error { *b = in; return nil }

// set is encoded in a random order.
type set map[string]bool

func (s set) MarshalText() ([]byte, error) {
	return []byte(strings.Join(slices.Collect(maps.Keys(s)), "")), nil
}

func (s *set) UnmarshalText(text []byte) error {
	*s = set{}
	for _, c := range text {
		(*s)[string(c)] = true
	}
	return nil
}

// run passes a state through a handler.
func run[S any](before backend.State, handler func(*S)) (backend.State, bool, *rpc.Error) {
	c, _ := New[S]("kind")
	value, err := c.Decode(&before)
	if err != nil {
		panic(err)
	}
	handler(value.(*S))
	return c.Encode(value, before)
}

func TestUnreadableStatesAreRejected(t *testing.T) {
	type wide struct {
		Scratch [4096]byte `msgpack:"-"`
	}
	levels, _ := New[level]("kind")
	_, initial := levels.Initial()
	_, _, decoderOnly := run(backend.State{}, func(l *level) { *l = 1 })
	_, _, large := run(backend.State{}, func(w *[]wide) { *w = make([]wide, 30_000) })
	if initial == nil || decoderOnly == nil || large == nil {
		t.Errorf("want three errors: %v; %v; %v", initial, decoderOnly, large)
	}
}

func TestHandlerCannotModifyTheEncodedState(t *testing.T) {
	first, _, _ := run(backend.State{}, func(b *blob) { *b = blob{1} })
	if _, changed, err := run(first, func(b *blob) { (*b)[0]++ }); !changed || err != nil {
		t.Errorf("the change is lost: %v", err)
	}
}

func TestAnotherOrderIsNoChange(t *testing.T) {
	first, _, _ := run(backend.State{}, func(s *set) { _ = s.UnmarshalText([]byte("abcdefghijk")) })
	for range 20 {
		if _, changed, err := run(first, func(*set) {}); changed || err != nil {
			t.Fatalf("changed %t, %v", changed, err)
		}
	}
}
