package entity

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// Schema sets the version of the state's shape. The default is 1. Raise it whenever you remove,
// rename or reinterpret a field.
//
// migrate converts a state with the lower version from; decode it with rpc.Decode into the type
// that it had then. The result is stored with the entity's next change. If migrate is nil, an old
// state is decoded as it is, and loses the fields that S lacks.
//
// A node never damages a state that it does not fully understand. It rejects calls to a state with
// a higher version. It also rejects changes to a durable state with the same version that has a
// field which S lacks. Both errors are Unavailable, because an upgrade resolves them.
//
// New panics if S is not the kind's state type, or if version is 0.
func Schema[S any](version uint32, migrate func(from uint32, state []byte) (*S, error)) Option {
	return func(k *kind) {
		mustBeStateOf[S](k, "Schema")
		if k.schema = version; version == 0 {
			panic("entity: the schema versions of " + k.name + " start at 1")
		}
		if migrate == nil {
			return
		}
		k.migrate = func(from uint32, state []byte) (any, error) {
			migrated, err := migrate(from, bytes.Clone(state))
			return cmp.Or(migrated, new(S)), err
		}
	}
}

func mustBeStateOf[S any](k *kind, option string) {
	if _, ok := k.newState().(*S); !ok {
		panic(fmt.Sprintf("entity: %s for %v, but the state of %s is %v", option, reflect.TypeFor[S](), k.name, reflect.TypeOf(k.newState()).Elem()))
	}
}

// decodeVersioned decodes a state with the given schema version, and migrates it if necessary.
func (r *registry) decodeVersioned(key string, schema uint32, raw []byte) (state any, err error) {
	switch {
	case r.app != nil: // the app handles its schema versions
		if state, err = decodeDocument(schema, raw); err != nil {
			return nil, r.unreadable(rpc.Errorf(rpc.Internal, "the state of %s %.128q cannot be converted to JSON: %v", r.name, key, err))
		}
	case schema > r.schema:
		return nil, r.unreadable(rpc.Errorf(rpc.Unavailable, "the state of %s %.128q has schema version %d, and node %s knows only %d; upgrade the node",
			r.name, key, schema, r.host.node.Name(), r.schema).After(time.Second))
	case schema < r.schema && r.migrate != nil:
		if state, err = r.migrate(schema, raw); err != nil {
			return nil, r.unreadable(rpc.Errorf(rpc.Internal, "the state of %s %.128q cannot be migrated from schema version %d: %v", r.name, key, schema, rpc.AsError(err).Message))
		}
	default:
		if state, err = r.decode(raw); err != nil {
			return nil, r.unreadable(rpc.Errorf(rpc.Internal, "the state of %s %.128q does not fit its type: %v; %s deletes it", r.name, key, err, r.builtin.Delete.Name()))
		}
	}
	return state, nil
}

// unreadable counts and logs a state that this node cannot use, and returns err.
func (r *registry) unreadable(err *rpc.Error) error {
	r.stateErrors.Add(1)
	r.log.Error().Str("kind", r.name).Str("error", err.Message).Msg("entity state is incompatible with this node")
	return err
}

func (r *registry) errUnknownField(key, field string) error {
	return r.unreadable(rpc.Errorf(rpc.Unavailable, "the state of %s %.128q has the field %.128s, which node %s would drop; upgrade the node, or raise entity.Schema to remove the field",
		r.name, key, field, r.host.node.Name()).After(time.Second))
}

// storedState is the encoded state of a durable entity.
type storedState struct {
	state    []byte
	schema   uint32
	exists   bool
	version  store.Version // the latest committed one
	position entityrpc.Position
}

func newStoredState(stored []byte, schema uint32, exists bool, version store.Version) storedState {
	position, state := splitPosition(stored)
	return storedState{state, schema, exists, version, position}
}

// decodedState describes the state that decodeStored has returned.
type decodedState struct {
	encoded      []byte // its encoding; a call has changed the state if it then encodes differently
	unknownField string // the path of a stored field that encoded lacks, or empty
}

// decodeStored returns the state on which the handlers of a durable entity run.
func (r *registry) decodeStored(key string, stored storedState) (state any, d decodedState, err error) {
	if !stored.exists {
		state = r.newState()
	} else if state, err = r.decodeVersioned(key, stored.schema, stored.state); err != nil {
		return nil, d, err
	}
	if d.encoded, err = encodeState(nil, state); err != nil {
		return nil, d, rpc.Errorf(rpc.Internal, "the state of %s %.128q cannot be saved: %v", r.name, key, err)
	}
	if bytes.Equal(d.encoded, stored.state) {
		d.encoded = stored.state // share the memory
	} else if stored.exists && stored.schema == r.schema && r.app == nil {
		d.unknownField = droppedField(reflect.TypeOf(state), stored.state, d.encoded)
	}
	return state, d, nil
}

// droppedField compares two encoded values of type t, and returns the path of a map entry that only before
// has, or "". A null does not count, nor does the empty value of a field that t has, which omitempty drops.
func droppedField(t reflect.Type, before, after []byte) string {
	var old, now any
	if rpc.Decode(before, &old) != nil || rpc.Decode(after, &now) != nil { // an extension type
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
		old, now := entries(before), entries(after)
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
			if tag, _, _ := strings.Cut(cmp.Or(f.Tag.Get("msgpack"), f.Tag.Get("json")), ","); f.IsExported() && cmp.Or(tag, f.Name) == name {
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
