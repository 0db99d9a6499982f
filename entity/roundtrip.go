package entity

import (
	"bytes"
	"fmt"
	"reflect"
	"time"

	"github.com/meshnode/meshnode/internal/node/extension"
	"github.com/meshnode/meshnode/rpc"
)

// checkState logs and returns an error if the state changes when it is encoded and decoded.
func (c *Context) checkState(state any) error {
	r := c.registry
	err := r.guard(func() error {
		raw, err := rpc.Encode(nil, state)
		if err != nil {
			return err
		}
		decoded, err := r.decode(raw)
		if err != nil {
			return fmt.Errorf("it cannot be decoded: %w", err)
		}
		return stateDiff{}.compare(reflect.ValueOf(state), reflect.ValueOf(decoded), r.name)
	})
	if err == nil {
		return nil
	}
	fault := rpc.Errorf(rpc.Internal, "after %s, the state of %s %.128q would not survive a move: %s", c.info.Method, r.name, c.Key(), rpc.AsError(err).Message)
	r.log.Error().Str("kind", r.name).Str("key", c.Key()).Str("error", fault.Message).Msg("entity state would not survive a handoff")
	if fail := extension.Of(r.host.node).Hooks.TestFailer(); fail != nil {
		fail(fault)
	}
	return fault
}

// stateDiff compares a state with its decoded copy. It maps each pointer and map seen so far to its
// path. The state must be encodable, which rules out cycles.
type stateDiff map[reference]string

type reference struct {
	address uintptr
	typ     reflect.Type
}

// compare returns an error that names the first difference that a handler could observe. It ignores
// harmless ones: nil versus empty, a time's zone, and an error's type. Types with a custom
// marshaller are compared by encoded length only.
func (seen stateDiff) compare(before, after reflect.Value, path string) error {
	t := before.Type()
	switch kind := t.Kind(); {
	case kind == reflect.Interface:
		return seen.compareInterfaces(before, after, path)
	case kind == reflect.Pointer:
		if before.IsNil() || after.IsNil() {
			return changed(before.IsNil() != after.IsNil(), path)
		}
		if err := seen.visit(before, path); err != nil {
			return err
		}
		return seen.compare(before.Elem(), after.Elem(), path)
	case encoderOf(t) != "" || kind == reflect.Struct && isRegistered(t):
		return changed(before.CanInterface() && !sameEncodedLength(before, after), path)
	case kind == reflect.Struct:
		for _, f := range dataFields(t) {
			if err := seen.compare(before.Field(f.Index[0]), after.Field(f.Index[0]), path+"."+f.Name); err != nil {
				return err
			}
		}
		return nil
	case kind == reflect.Map:
		return seen.compareMaps(before, after, path)
	case kind == reflect.Slice || kind == reflect.Array:
		if before.Len() != after.Len() || kind == reflect.Slice && t.Elem().Kind() == reflect.Uint8 {
			return changed(before.Len() != after.Len() || !bytes.Equal(before.Bytes(), after.Bytes()), path)
		}
		for i := range before.Len() {
			if err := seen.compare(before.Index(i), after.Index(i), fmt.Sprintf("%s[%d]", path, i)); err != nil {
				return err
			}
		}
		return nil
	case !before.Comparable(): // an unexported func
		return changed(!before.IsZero(), path)
	}
	return changed(!before.Equal(after) && before.Equal(before), path) // NaN differs from itself
}

func (seen stateDiff) compareInterfaces(before, after reflect.Value, path string) error {
	switch {
	case before.IsNil() || after.IsNil() || before.Type() == reflect.TypeFor[error]():
		return changed(before.IsNil() != after.IsNil(), path)
	case before.Elem().Type() != after.Elem().Type():
		return fmt.Errorf("%s holds %v, which arrives as %v", path, before.Elem().Type(), after.Elem().Type())
	}
	return seen.compare(before.Elem(), after.Elem(), path)
}

func (seen stateDiff) compareMaps(before, after reflect.Value, path string) error {
	if before.Len() == 0 || before.Len() != after.Len() {
		return changed(before.Len() != after.Len(), path)
	}
	if err := seen.visit(before, path); err != nil {
		return err
	}
	for key, value := range before.Seq2() {
		entryPath, other := fmt.Sprintf("%s[%.40s]", path, fmt.Sprintf("%#v", key)), after.MapIndex(key)
		if !other.IsValid() {
			return fmt.Errorf("%s arrives under a different key", entryPath)
		}
		if err := seen.compare(value, other, entryPath); err != nil {
			return err
		}
	}
	return nil
}

// visit records a pointer or map, and fails on a second reference to it, which would be decoded as
// a separate copy.
func (seen stateDiff) visit(v reflect.Value, path string) error {
	if v.Kind() == reflect.Pointer && v.Type().Elem().Size() == 0 { // all have the same address
		return nil
	}
	ref := reference{v.Pointer(), v.Type()}
	if first, shared := seen[ref]; shared {
		return fmt.Errorf("%s and %s share one value, and arrive as two copies", first, path)
	}
	seen[ref] = path
	return nil
}

// sameEncodedLength reports whether two values encode to equal lengths; times must be equal.
func sameEncodedLength(before, after reflect.Value) bool {
	if t, ok := before.Interface().(time.Time); ok {
		return t.Equal(after.Interface().(time.Time))
	}
	encode := func(v reflect.Value) []byte {
		addressable := reflect.New(v.Type())
		addressable.Elem().Set(v)
		b, _ := rpc.Encode(nil, addressable.Interface())
		return b
	}
	// Compare lengths only, because a marshaller may write the entries of a map in any order.
	return len(encode(before)) == len(encode(after))
}

func changed(differs bool, path string) error {
	if differs {
		return fmt.Errorf("%s arrives with a different value", path)
	}
	return nil
}
