// Package protobuf makes generated protobuf messages and the errors of gRPC work in calls. Import it where you declare
// your methods:
//
//	import _ "github.com/meshnode/meshnode/rpc/protobuf"
//
//	var check = rpc.NewMethod[pb.CheckRequest, pb.CheckResponse]("health.Check")
//
// A message may also be a field of another type. It is sent in protobuf's own format, so it keeps its oneofs and unknown
// fields. JSON shows it as base64. Callers without protobuf may send that, or the object that protojson reads, up to 160 KiB.
//
// A message from gogo/protobuf, or from golang/protobuf before 1.4, is normally sent as msgpack, like any other
// struct, with its unknown fields as bytes. It uses protobuf's format only where msgpack cannot represent it, for example because it has a oneof.
// Callers without protobuf may send its other fields, by their json tags. If such a message has a map, generate it
// with stable_marshaler, or a repeated [rpc.IdempotencyKey] may count as a different request.
//
// If a handler returns or wraps a gRPC status, the caller gets an [rpc.Error] with its code and message. [Status]
// converts the error back to a status, including the details. Unknown, OutOfRange and DataLoss keep their numbers,
// but have no names in package rpc.
package protobuf

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"sync"

	"github.com/vmihailenco/msgpack/v5/msgpcode"
	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	"github.com/meshnode/meshnode/internal/codec/protobridge"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

//nolint:gochecknoinits // Importing the package is what enables it, as with an SQL driver.
func init() { protobridge.Linked = adapter{new(sync.Map), new(sync.Map)} }

// Status returns the status of gRPC for the error of a call, which may be nil. Return its Err from a gRPC server that is in
// front of the mesh. [rpc.NotOwner] becomes Unavailable.
func Status(err error) *status.Status {
	e := rpc.AsError(err)
	switch {
	case e == nil:
		return status.New(codes.OK, "")
	case e.Code == rpc.NotOwner:
		return status.New(codes.Unavailable, e.Message)
	case e.Code > rpc.Unauthenticated:
		return status.New(codes.Unknown, e.Message)
	}
	result := &spb.Status{Code: int32(e.Code), Message: e.Message}
	if detail := new(spb.Status); proto.Unmarshal(e.Detail, detail) == nil && detail.Code == result.Code {
		result.Details = detail.Details
	}
	return status.FromProto(result)
}

// adapter implements protobridge.Adapter.
type adapter struct {
	nestedFields *sync.Map // caches nestedFieldsOf
	layouts      *sync.Map // caches layoutOf
}

func (adapter) Append(dst []byte, message any, limit int, isSorted bool) ([]byte, error) {
	if legacy, ok := message.(protobridge.LegacyMessage); ok {
		if legacy.XXX_Size() > limit {
			return dst, wire.ErrTooLarge
		}
		b, err := marshalLegacy(legacy)
		return wire.AppendBin(dst, b), err
	}
	options := proto.MarshalOptions{Deterministic: isSorted}
	size := options.Size(message.(proto.Message))
	if size > limit {
		return dst, wire.ErrTooLarge
	}
	options.UseCachedSize = true
	return options.MarshalAppend(slices.Grow(wire.AppendBinHeader(dst, size), size), message.(proto.Message))
}

// IsWireFormat has a choice only for the well-known types, some of which protojson reads from a string. Their data must be
// exactly what Append writes for a valid message, or short words such as "INFO" would pass.
func (a adapter) IsWireFormat(data []byte, message any) bool {
	m, ok := message.(proto.Message)
	if !ok {
		return true
	}
	descriptor := m.ProtoReflect().Descriptor()
	if descriptor.ParentFile().Package() != "google.protobuf" || a.layoutOf(descriptor).estimate(data, maxDepth) > maxTrialBytes {
		return true
	}
	if len(data) == 0 {
		return descriptor.Name() != "Value" // An empty Value is invalid.
	}
	trial := m.ProtoReflect().New().Interface()
	if (proto.UnmarshalOptions{RecursionLimit: maxDepth, DiscardUnknown: true}).Unmarshal(data, trial) != nil {
		return false
	}
	if value, ok := trial.(*structpb.Value); ok && value.GetNullValue() != structpb.NullValue_NULL_VALUE {
		return false
	}
	written, err := proto.MarshalOptions{Deterministic: true}.Marshal(trial)
	return err == nil && bytes.Equal(written, data)
}

const (
	maxDepth = 100 // of nested messages, as in protobuf for C++ and Java
	// maxTrialBytes bounds the memory of IsWireFormat. Text does not parse as that many nested messages.
	maxTrialBytes = 1 << 20
	// These estimate the memory of a decoded message.
	messageBytes    = 48
	fieldBytes      = 16
	objectExpansion = 400 // per byte of the object that protojson reads
)

// cutBinary returns the content of b if that is a bin of MessagePack.
func cutBinary(b []byte) (content []byte, ok bool) {
	if !msgpcode.IsBin(b[0]) {
		return nil, false
	}
	lengthBytes := 1 << (b[0] - msgpcode.Bin8)
	return b[1+lengthBytes:], true
}

func (a adapter) Estimate(b []byte, message any) (int, error) {
	content, isBinary := cutBinary(b)
	switch _, isLegacy := message.(protobridge.LegacyMessage); {
	case isLegacy && isBinary:
		return a.estimateLegacy(content, nestedField{typ: reflect.TypeOf(message).Elem()}, maxDepth)
	case isLegacy:
		return 0, fmt.Errorf("want the bytes of the protobuf message %T", message)
	case isBinary:
		return a.layoutOf(message.(proto.Message).ProtoReflect().Descriptor()).estimate(content, maxDepth), nil
	}
	return objectExpansion * len(b), nil
}

func (adapter) Decode(b []byte, message any) error {
	if content, ok := cutBinary(b); ok {
		if legacy, ok := message.(protobridge.LegacyMessage); ok {
			return legacy.XXX_Unmarshal(bytes.Clone(content)) // Some custom types keep their input.
		}
		return proto.UnmarshalOptions{RecursionLimit: maxDepth}.Unmarshal(content, message.(proto.Message))
	}
	text, err := jsonpack.ToJSON(b)
	if err != nil {
		return err
	}
	return protojson.Unmarshal(text, message.(proto.Message))
}

func (adapter) Convert(err error) error {
	withStatus, ok := err.(interface{ GRPCStatus() *status.Status })
	if !ok || withStatus.GRPCStatus() == nil {
		return nil
	}
	s := withStatus.GRPCStatus().Proto()
	e := &rpc.Error{Code: rpc.Code(s.Code), Message: s.Message}
	if e.Code > rpc.Unauthenticated { // not a code of gRPC
		e.Code = rpc.Internal
	}
	if len(s.Details) > 0 {
		e.Detail, _ = proto.Marshal(&spb.Status{Code: s.Code, Details: s.Details}) // The details are encoded already.
	}
	return e
}
