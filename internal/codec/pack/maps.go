package pack

import (
	"fmt"
	"reflect"
	"unsafe"

	"github.com/meshnode/meshnode/transport/wire"
)

func (r *reader) stringMap(p *map[string]string) error {
	count, err := r.mapping()
	if err != nil {
		return err
	}
	if count == nilLen {
		*p = nil
		return nil
	}
	if count > 0 && r.depth >= r.maxDepth {
		return wire.ErrTooDeep
	}
	if err := r.reserveMap(count, stringSlotSize); err != nil {
		return err
	}
	if *p == nil {
		*p = make(map[string]string, count)
	}
	m := *p
	r.pending += 2 * count
	for range count {
		r.pending--
		key, err := r.string()
		if err != nil {
			return err
		}
		r.pending--
		if m[key], err = r.string(); err != nil {
			return atKey(err, key)
		}
	}
	return nil
}

// mapOf decodes a map of any type. It uses reflection except for map[string]any.
func (r *reader) mapOf(n *node, p unsafe.Pointer) error {
	if n.named() {
		return r.object((*map[string]any)(p))
	}
	count, err := r.mapping()
	if err != nil {
		return err
	}
	m := reflect.NewAt(n.typ, p).Elem()
	if count == nilLen {
		m.SetZero()
		return nil
	}
	inline, indirect := entrySize(n.key.typ.Size(), n.size)
	if err := r.reserveMap(count, inline); err != nil {
		return err
	}
	if m.IsNil() {
		m.Set(reflect.MakeMapWithSize(n.typ, count))
	}
	if count == 0 {
		return nil
	}
	if err := r.open(); err != nil {
		return err
	}
	if err := r.reserve(count+1, indirect); err != nil { // plus one for the pair that is being decoded
		return err
	}
	key := reflect.New(n.key.typ)
	elem := reflect.New(n.elem.typ)
	r.pending += 2 * count
	for range count {
		key.Elem().SetZero()
		elem.Elem().SetZero()
		r.pending--
		if err := r.keyOf(n.key, key); err != nil {
			return at(err, "[key]")
		}
		r.pending--
		if err := r.decode(n.elem, elem.UnsafePointer()); err != nil {
			return atKey(err, key.Elem().Interface())
		}
		before := m.Len()
		m.SetMapIndex(key.Elem(), elem.Elem())
		if r.rules&FromJSON != 0 && m.Len() == before {
			return atKey(errRepeatedKey, key.Elem().Interface())
		}
	}
	r.depth--
	return nil
}

// keyOf decodes a map's key. The key must be comparable.
func (r *reader) keyOf(n *node, into reflect.Value) error {
	if n.op == opAny {
		key, err := r.anyKey()
		*(*any)(into.UnsafePointer()) = key
		return err
	}
	if n.op <= opFloat64 && r.atJSONString() {
		return r.keyFromJSON(n, into.UnsafePointer())
	}
	if err := r.decode(n, into.UnsafePointer()); err != nil {
		return err
	}
	if n.op >= opByteArray && !into.Elem().Comparable() {
		return fmt.Errorf("a %v cannot be a key", n.typ)
	}
	return nil
}

// named reports whether a map is a map[string]any.
func (n *node) named() bool {
	return n.elem.op == opAny && n.typ.Key() == reflect.TypeFor[string]()
}

// object decodes a map[string]any.
func (r *reader) object(p *map[string]any) error {
	count, err := r.mapping()
	if err != nil {
		return err
	}
	if count == nilLen {
		*p = nil
		return nil
	}
	if err := r.reserveMap(count, stringSlotSize); err != nil {
		return err
	}
	if *p == nil {
		*p = make(map[string]any, count)
	}
	if count == 0 {
		return nil
	}
	if err := r.open(); err != nil {
		return err
	}
	r.pending += 2 * count
	for range count {
		r.pending--
		key, err := r.string()
		if err != nil {
			return at(err, "[key]")
		}
		r.pending--
		if (*p)[key], err = r.dynamic(); err != nil {
			return atKey(err, key)
		}
	}
	r.depth--
	return nil
}

// anyMap decodes a map into an any. The result is a map[string]any if all keys are strings or
// bytes, and else a map[any]any.
func (r *reader) anyMap(c byte) (any, error) {
	count, err := r.mappingOf(c)
	if err != nil {
		return nil, err
	}
	if err := r.reserveMap(count, stringSlotSize); err != nil {
		return nil, err
	}
	if count == 0 {
		return map[string]any{}, nil
	}
	if err := r.open(); err != nil {
		return nil, err
	}
	var byName map[string]any
	var byKey map[any]any
	r.pending += 2 * count
	for range count {
		r.pending--
		key, err := r.anyKey()
		if err != nil {
			return nil, at(err, "[key]")
		}
		name, text := key.(string)
		switch {
		case byKey != nil:
		case !text:
			if byKey, err = r.toAnyKeys(byName, count); err != nil {
				return nil, err
			}
		case byName == nil:
			byName = make(map[string]any, count)
		}
		r.pending--
		value, err := r.dynamic()
		if err != nil {
			return nil, atKey(err, key)
		}
		if byKey != nil {
			byKey[key] = value
		} else {
			byName[name] = value
		}
	}
	r.depth--
	if byKey != nil {
		return byKey, nil
	}
	return byName, nil
}

// toAnyKeys returns a map for count keys of any kind, with the content of m. m may be nil.
func (r *reader) toAnyKeys(m map[string]any, count int) (map[any]any, error) {
	if m != nil { // both maps exist for a moment
		if err := r.reserveMap(count, stringSlotSize); err != nil {
			return nil, err
		}
	}
	out := make(map[any]any, count)
	for k, v := range m {
		out[k] = v
	}
	return out, nil
}

// anyKey decodes the key of a map. Bytes become a string, because Go has no byte slices as keys.
func (r *reader) anyKey() (any, error) {
	key, err := r.dynamic()
	if b, ok := key.([]byte); ok {
		return string(b), err
	}
	if err == nil && !reflect.ValueOf(&key).Elem().Comparable() {
		return nil, fmt.Errorf("a %T cannot be a key", key)
	}
	return key, err
}
