// Package protobridge lets package rpc use protobuf and gRPC only in the programs that import rpc/protobuf.
package protobridge

import (
	"reflect"
	"strings"
)

// Adapter is what package rpc/protobuf provides. A message is a pointer to a type that passes IsMessage.
type Adapter interface {
	// Append appends a message as one value of MessagePack.
	Append(dst []byte, message any) ([]byte, error)
	// Decode reads one well-formed value into a message.
	Decode(b []byte, message any) error
	// Estimate returns about how many bytes Decode would allocate, apart from strings.
	Estimate(b []byte, message any) int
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
