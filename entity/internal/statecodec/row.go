package statecodec

import (
	"bytes"
	"reflect"
	"time"

	"github.com/meshnode/meshnode/internal/codec/pack"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

// DecodeRow decodes a row, which has no schema. hasUnknown means that the row may have a field that Type lacks.
func (c *Codec) DecodeRow(data []byte) (value any, hasUnknown bool, _ *rpc.Error) {
	value, hasUnknown, err := c.decodeChecked(data, false)
	if err != nil {
		return nil, false, rpc.Errorf(rpc.Internal, "does not fit its type: %v", err)
	}
	return value, hasUnknown, nil
}

// KeepUnknown adds the unknown fields of a stored row to its changed version, which EncodeValue has returned.
func (c *Codec) KeepUnknown(stored, changed []byte) ([]byte, *rpc.Error) {
	known := c.knownPart(stored)
	merged, ok := versions{stored, known, changed}.merge(c.Type)
	if !ok || !bytes.Equal(c.knownPart(merged), c.knownPart(changed)) {
		return nil, rpc.Errorf(rpc.Unavailable, "has the field %.128s, which this node would drop; upgrade the node, or to remove the field, delete the row before you set it",
			droppedField(c.Type, stored, known)).After(time.Second)
	}
	return merged, nil
}

// knownPart returns what remains of data if it is decoded and encoded again, or nil if that fails.
func (c *Codec) knownPart(data []byte) []byte {
	value, err := c.codec.Decode(data)
	if err != nil {
		return nil
	}
	known, _ := c.encode(value, len(data))
	return known.Data
}

// versions are those of one part of a row. known is stored without its unknown fields.
type versions struct{ stored, known, changed pack.Raw }

var (
	objectCodec = rpc.NewCodec[map[string]pack.Raw]("meshnode", "row")
	null        = []byte{0xc0}
)

// merge returns changed with the unknown fields of stored. It fails if it cannot tell where they belong.
func (v versions) merge(t reflect.Type) (merged pack.Raw, ok bool) {
	switch {
	case bytes.Equal(v.known, v.changed):
		return v.stored, true
	case bytes.Equal(v.changed, null), droppedField(t, v.stored, v.known) == "":
		return v.changed, true
	}
	if stored, known, changed, ok := decodeAll[map[string]pack.Raw](v); ok {
		return mergeObjects(t, stored, known, changed)
	}
	if stored, known, changed, ok := decodeAll[[]pack.Raw](v); ok && len(stored) == len(known) {
		return mergeArrays(memberType(t, ""), stored, known, changed)
	}
	return nil, false
}

func decodeAll[T any](v versions) (stored, known, changed T, ok bool) {
	ok = rpc.Decode(v.stored, &stored) == nil && rpc.Decode(v.known, &known) == nil && rpc.Decode(v.changed, &changed) == nil
	return stored, known, changed, ok
}

func mergeObjects(t reflect.Type, stored, known, changed map[string]pack.Raw) (merged pack.Raw, ok bool) {
	for storedName, value := range stored {
		name, member := memberOf(t, storedName)
		switch _, remains := changed[name]; {
		case member == nil:
			changed[name] = value
		case remains:
			if changed[name], ok = (versions{value, known[name], changed[name]}).merge(member); !ok {
				return nil, false
			}
		}
	}
	merged, err := objectCodec.EncodeSorted(nil, &changed, wire.MaxBody)
	return merged, err == nil
}

// mergeArrays restores the unknown fields of unchanged elements, which it matches by content, because they may have moved.
// It fails if an element with unknown fields may have been edited.
func mergeArrays(element reflect.Type, stored, known, changed []pack.Raw) (merged pack.Raw, ok bool) {
	unmatched := map[string][]pack.Raw{} // the stored elements, by their known part
	for i := range stored {
		unmatched[string(known[i])] = append(unmatched[string(known[i])], stored[i])
	}
	hasNew := false
	for i, value := range changed {
		if same := unmatched[string(value)]; len(same) > 0 {
			changed[i] = same[0]
			unmatched[string(value)] = same[1:]
		} else {
			hasNew = true
		}
	}
	for knownPart, rest := range unmatched {
		for _, gone := range rest {
			if mayBeEdited := hasNew && droppedField(element, gone, []byte(knownPart)) != ""; mayBeEdited {
				return nil, false
			}
		}
	}
	merged, err := rpc.Encode(nil, &changed)
	return merged, err == nil
}
