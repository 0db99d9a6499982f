package protobuf_test

import (
	"strings"
	"testing"

	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	"github.com/meshnode/meshnode/rpc"
)

func TestJSONCarriesAMessageAsBase64OrAsProtojson(t *testing.T) {
	for text, want := range map[string]proto.Message{
		`{"message":"no tea"}`: &spb.Status{Message: "no tea"},
		`"100s"`:               &durationpb.Duration{Seconds: 100},
		`"0s"`:                 &durationpb.Duration{},
		`"eAF4AXgB"`:           wrapperspb.String("eAF4AXgB"), // also the base64 of unknown fields
		`"INFO"`:               structpb.NewStringValue("INFO"),
		`"COIN"`:               structpb.NewStringValue("COIN"),
		`"CORE"`:               wrapperspb.String("CORE"),
		`"CAE="`:               wrapperspb.Bytes([]byte{8, 1}),
		`""`:                   structpb.NewStringValue(""),
	} {
		reply, _ := rpc.Encode(nil, want)
		shown, _ := jsonpack.ToJSON(reply)
		for _, sent := range []string{text, string(shown)} {
			body, _ := jsonpack.FromJSON([]byte(sent))
			got := want.ProtoReflect().New().Interface()
			if err := rpc.DecodeRequest(body, got, true); err != nil || !proto.Equal(got, want) {
				t.Errorf("%s: got %v, %v; want %v", sent, got, err, want)
			}
		}
	}
}

// label has the shape that gogo/protobuf generates for an extendable message without a oneof.
//
//nolint:revive // The generator chooses the names.
type label struct {
	Name                   string                        `protobuf:"bytes,1,opt" json:"name,omitempty"`
	XXX_InternalExtensions struct{ p *map[int32]string } `json:"-"`
	XXX_unrecognized       []byte                        `json:"-"`
}

func (*label) XXX_Size() int                                  { return 0 }
func (*label) XXX_Marshal(dst []byte, _ bool) ([]byte, error) { return dst, nil }
func (*label) XXX_Unmarshal([]byte) error                     { return nil }

func TestFlatLegacyMessageKeepsItsUnknownFields(t *testing.T) {
	sent := &label{Name: "a"}
	sent.XXX_InternalExtensions.p = &map[int32]string{}
	if body, err := rpc.Encode(nil, sent); err != nil || string(body) != "\x81\xa4name\xa1a" {
		t.Errorf("without unknown fields: %q, %v", body, err)
	}
	sent.XXX_unrecognized = []byte{15 << 3, 1}
	var arrived label
	body, _ := rpc.Encode(nil, sent)
	if err := rpc.Decode(body, &arrived); err != nil || string(arrived.XXX_unrecognized) != "\x78\x01" {
		t.Errorf("got %+v, %v", arrived, err)
	}
	if err := rpc.Decode([]byte("\x91\xa1b"), &arrived); err != nil || arrived.Name != "b" {
		t.Errorf("as an array: %+v, %v", arrived, err)
	}
	(*sent.XXX_InternalExtensions.p)[100] = "x"
	if _, err := rpc.Encode(nil, sent); err == nil || !strings.Contains(err.Error(), "has protobuf extensions") {
		t.Errorf("with an extension: %v", err)
	}
}
