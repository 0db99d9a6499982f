// Package protobridge lets package rpc use protobuf and gRPC only in the programs that import rpc/protobuf.
package protobridge

import (
	"reflect"
	"strings"
)

// Adapter is what package rpc/protobuf provides. A message is a pointer to a type that passes IsMessage or IsLegacyMessage.
type Adapter interface {
	// Append appends a message as one value of MessagePack. It fails with wire.ErrTooLarge if the message exceeds limit bytes.
	// isSorted sorts its maps by key.
	Append(dst []byte, message any, limit int, isSorted bool) ([]byte, error)
	// IsWireFormat reports whether data, which was a base64 string in JSON, is meant as an encoded message.
	IsWireFormat(data []byte, message any) bool
	// Decode reads one well-formed value into a message.
	Decode(b []byte, message any) error
	// Estimate returns about how many bytes Decode would allocate, apart from strings. Call Decode only if it succeeds.
	Estimate(b []byte, message any) (int, error)
	// Convert returns an *rpc.Error if err itself has a status of gRPC, and nil otherwise.
	Convert(err error) error
}

// Linked is nil unless the program imports rpc/protobuf. It changes only during initialization.
var Linked Adapter

// IsMessage reports whether protoc-gen-go has generated t. A struct that embeds a message is none.
func IsMessage(t reflect.Type) bool {
	if t.Kind() != reflect.Struct || t.NumField() == 0 {
		return false
	}
	first := t.Field(0).Type
	_, hasMethods := reflect.PointerTo(t).MethodByName("ProtoReflect")
	return hasMethods && first.Name() == "MessageState" && strings.HasPrefix(first.PkgPath(), "google.golang.org/protobuf/")
}

// LegacyMessage has the methods that gogo/protobuf generates, and golang/protobuf did before version 1.4.
type LegacyMessage interface {
	XXX_Size() int
	XXX_Marshal(dst []byte, deterministic bool) ([]byte, error)
	XXX_Unmarshal([]byte) error
}

// IsLegacyMessage reports whether one of those has generated t. A struct that embeds a message is none.
func IsLegacyMessage(t reflect.Type) bool {
	if t.Kind() != reflect.Struct || t.NumField() == 0 || !hasLegacyMethods(t) {
		return false
	}
	for f := range t.Fields() {
		if f.Anonymous && hasLegacyMethods(f.Type) && !isProtobufField(f) { // An embedded field with a tag is gogo's own.
			return false
		}
	}
	return isProtobufField(t.Field(0))
}

func hasLegacyMethods(t reflect.Type) bool {
	methods := reflect.TypeFor[LegacyMessage]()
	return t.Implements(methods) || reflect.PointerTo(t).Implements(methods)
}

func isProtobufField(f reflect.StructField) bool {
	return f.Tag.Get("protobuf") != "" || f.Tag.Get("protobuf_oneof") != ""
}
