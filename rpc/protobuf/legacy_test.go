package protobuf_test

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/meshnode/meshnode/rpc"
)

// tree has the shape that gogo/protobuf generates, but keeps its encoding as it is. tests/types has real messages.
type tree struct {
	Children map[string]*tree      `protobuf:"bytes,1,rep" protobuf_key:"bytes,1,opt" protobuf_val:"bytes,2,opt"`
	Kind     interface{ isKind() } `protobuf_oneof:"kind"`
	Encoded  string
	Large    [1024]byte
}

type subtree struct {
	Tree *tree `protobuf:"bytes,2,opt,oneof"`
}

func (t *tree) XXX_Size() int                                  { return len(t.Encoded) }
func (t *tree) XXX_Marshal(dst []byte, _ bool) ([]byte, error) { return append(dst, t.Encoded...), nil }
func (t *tree) XXX_Unmarshal(b []byte) error                   { t.Encoded = string(b); return nil }
func (*tree) XXX_OneofWrappers() []any                         { return []any{(*subtree)(nil)} }

// nested returns an empty message within fields of these numbers, which are repeated.
func nested(times int, innermostFirst ...protowire.Number) string {
	var b []byte
	for range times {
		for _, number := range innermostFirst {
			b = protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), b)
		}
	}
	return string(b)
}

func TestLegacyMessagesAreCheckedBeforeTheyAreDecoded(t *testing.T) {
	for encoded, want := range map[string]string{
		nested(10, 2, 2, 1):                   "",
		strings.Repeat(nested(1, 2), 100_000): "bytes of memory",
		nested(200, 2):                        "nested too deeply",
		nested(100, 2, 1):                     "nested too deeply",
		"\x0a\x02\x10\x00":                    "wrong wire type",
		"\x0a\x02\x08\x00":                    "wrong wire type",
		"\x12\x7f":                            "unexpected EOF",
	} {
		var arrived tree
		body, _ := rpc.Encode(nil, &tree{Encoded: encoded})
		if err := rpc.Decode(body, &arrived); want == "" && arrived.Encoded != encoded || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%.20q: got %v, want %q", encoded, err, want)
		}
	}
	var arrived tree
	fields, _ := rpc.Encode(nil, map[string]string{"Encoded": "by name"})
	if err := rpc.Decode(fields, &arrived); err != nil || arrived.Encoded != "by name" {
		t.Errorf("from a caller without protobuf: %+v, %v", arrived, err)
	}
}

func TestAStructThatEmbedsALegacyMessageKeepsItsOwnFields(t *testing.T) {
	type envelope struct {
		Format string `protobuf:"bytes,1,opt"`
		tree
	}
	var arrived envelope
	body, err := rpc.Encode(nil, &envelope{Format: "v2"})
	if err == nil {
		err = rpc.Decode(body, &arrived)
	}
	if err != nil || arrived.Format != "v2" {
		t.Errorf("got the format %q, %v; want v2", arrived.Format, err)
	}
}
