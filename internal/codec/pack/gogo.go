package pack

import (
	"errors"
	"reflect"
	"unsafe"

	"github.com/meshnode/meshnode/internal/codec/protobridge"
)

var errExtensions = errors.New("the message has protobuf extensions, which would be lost; send the bytes of its Marshal instead")

// addUnknownFields encodes the XXX_ fields in which a legacy protobuf message keeps its unknown fields, although their
// tags say "-". They are omitted when empty, so they change no other message's encoding.
func (c *compiler) addUnknownFields(n *node) error {
	if !protobridge.IsLegacyMessage(n.typ) {
		return nil
	}
	for from := range n.typ.Fields() {
		if _, skip, _ := c.tag(from); !skip {
			continue
		}
		f := field{name: from.Name, head: encodeName(from.Name), offset: from.Offset}
		switch from.Name {
		case "XXX_unrecognized", "XXX_extensions":
			plan, err := c.compile(from.Type)
			if err != nil {
				return err
			}
			f.node = plan
			f.omit = true
		case "XXX_InternalExtensions": // It has no exported form.
			f.node = &node{op: opCustom, typ: from.Type, custom: &customCodec{refusal: errExtensions}}
			f.zero = func(p unsafe.Pointer) bool { return !hasEntries(reflect.NewAt(from.Type, p).Elem()) }
		default:
			continue
		}
		n.add(f)
	}
	return nil
}

// hasEntries reports whether v is or leads to a map that is not empty.
func hasEntries(v reflect.Value) bool {
	switch v = reflect.Indirect(v); v.Kind() {
	case reflect.Map:
		return v.Len() > 0
	case reflect.Struct:
		for _, f := range v.Fields() {
			if hasEntries(f) {
				return true
			}
		}
	}
	return false
}
