package protobuf

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// layout is what the estimate of a decoded message needs to know about its type. It never changes once it is cached.
type layout struct {
	bytes  int                          // of one message, without those nested in it
	nested map[protowire.Number]*layout // of the fields that are messages; empty if there are none
}

func (a adapter) layoutOf(message protoreflect.MessageDescriptor) *layout {
	if cached, ok := a.layouts.Load(message); ok {
		return cached.(*layout)
	}
	l := newLayout(message, map[protoreflect.FullName]*layout{})
	a.layouts.Store(message, l)
	return l
}

// newLayout adds the layouts that it makes to known, because a type may contain itself.
func newLayout(message protoreflect.MessageDescriptor, known map[protoreflect.FullName]*layout) *layout {
	if l := known[message.FullName()]; l != nil {
		return l
	}
	fields := message.Fields()
	l := &layout{bytes: messageBytes + fieldBytes*fields.Len(), nested: map[protowire.Number]*layout{}}
	known[message.FullName()] = l
	for i := range fields.Len() {
		if field := fields.Get(i); field.Message() != nil {
			l.nested[field.Number()] = newLayout(field.Message(), known)
		}
	}
	return l
}

// estimate returns about how many bytes the encoded message b takes when it is decoded. It stops at what proto.Unmarshal
// will reject.
func (l *layout) estimate(b []byte, depth int) int {
	size := l.bytes
	for len(l.nested) > 0 && len(b) > 0 && depth > 0 {
		number, typ, length := protowire.ConsumeField(b)
		if length < 0 {
			break
		}
		if field := l.nested[number]; field != nil {
			_, _, tagLength := protowire.ConsumeTag(b)
			nested := b[tagLength:length]
			if typ == protowire.BytesType {
				nested, _ = protowire.ConsumeBytes(nested)
			}
			size += field.estimate(nested, depth-1)
		}
		b = b[length:]
	}
	return size
}
