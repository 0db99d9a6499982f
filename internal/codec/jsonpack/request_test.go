package jsonpack_test

import (
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"strings"
	"testing"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	"github.com/meshnode/meshnode/rpc"
)

// arrives returns what a method with the request T gets for a JSON body, or the error.
func arrives[T any](t *testing.T, text string, isMarked bool) string {
	t.Helper()
	body, err := jsonpack.FromJSON([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	req, err := rpc.NewMethod[T, int]("s.M").Spec().RequestFrom(isMarked).Decode(body)
	if err != nil {
		return err.Error()
	}
	return fmt.Sprint(*req.(*T))
}

type cleanup struct {
	Prefix string
	DryRun bool
	Limit  int `msgpack:"limit,alias:max"`
	Größe  int
	Inner  []struct{ ID, Id int } //nolint:revive // The names differ only in their case.
}

func TestRequestAcceptsNamesInAnotherCase(t *testing.T) {
	for text, want := range map[string]string{
		`{"prefix":"tmp/","dryRun":true}`:            "{tmp/ true 0 0 []}",
		`{"MAX":3,"gRÖße":4,"other":[1]}`:            "{ false 3 4 []}",
		`{"prefix":1,"Prefix":"a","PREFIX":2}`:       "{a false 0 0 []}",
		`{"max":1,"LIMIT":2,"dryrun":true}`:          "{ true 1 0 []}",
		`{"inner":[{"Id":1,"id":2},{"ID":3}]}`:       "{ false 0 0 [{0 1} {3 0}]}",
		`{"prefix":"a","DryRun":true,"PREFIX":"b"}`:  `Prefix: it comes twice in other letter cases, such as "PREFIX"; send it once`,
		`{"Inner":[{"id":1}]}`:                       `Inner[0]: "id" could be the field ID or Id; use the exact name`,
		`{"Prefix":"a","dryrun":"yes","limit":true}`: "DryRun: a string where a bool goes",
	} {
		if got := arrives[cleanup](t, text, false); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}

func TestStoredDataAndRepliesNeedExactNames(t *testing.T) {
	body, _ := jsonpack.FromJSON([]byte(`{"prefix":"a","PREFIX":"b"}`))
	for _, codec := range []*rpc.Codec{rpc.NewCodec[cleanup]("kind", "state"), rpc.NewMethod[int, cleanup]("s.M").Spec().Reply()} {
		if got, err := codec.Decode(body); err != nil || got.(*cleanup).Prefix != "" {
			t.Errorf("got %v, %v", got, err)
		}
	}
}

// digest is sent as binary, and also accepts its text.
type digest []byte

func (d digest) MarshalBinary() ([]byte, error)  { return d, nil }
func (d *digest) UnmarshalBinary(b []byte) error { *d = b; return nil }

func (d *digest) UnmarshalText(text []byte) (err error) {
	*d, err = hex.DecodeString(string(text))
	return err
}

// sealed hides from its plan that it has bytes, and its decoder rejects their base64.
type sealed struct{ id, payload []byte }

func (s sealed) EncodeMsgpack(e *msgpack.Encoder) error {
	return e.Encode(map[string][][]byte{"parts": {append(make([]byte, 0, 2), s.id...), s.payload}})
}

func (s *sealed) DecodeMsgpack(d *msgpack.Decoder) error {
	var parts map[string][2][]byte
	if err := d.Decode(&parts); err != nil || len(parts["parts"][0]) != 2 {
		return errors.Join(err, errors.New("want an id of 2 bytes"))
	}
	s.id, s.payload = parts["parts"][0], parts["parts"][1]
	return nil
}

// hexID is sent as two bytes, and its decoder also accepts four hex digits, which are valid base64 too.
type hexID [2]byte

func (h hexID) EncodeMsgpack(e *msgpack.Encoder) error { return e.EncodeBytes(h[:]) }

func (h *hexID) DecodeMsgpack(d *msgpack.Decoder) error {
	b, err := d.DecodeBytes()
	if len(b) == 2*len(h) {
		b, err = hex.DecodeString(string(b))
	}
	if copy(h[:], b); len(b) != len(h) {
		return errors.New("bad id")
	}
	return err
}

type extension struct{ data []byte }

func (e *extension) MarshalMsgpack() ([]byte, error) { return e.data, nil }
func (e *extension) UnmarshalMsgpack(b []byte) error { e.data = b; return nil }

func TestJSONRequestHasBytesAsBase64(t *testing.T) {
	msgpack.RegisterExt(77, (*extension)(nil))
	type blob struct{ Data []byte }
	for _, tt := range []struct{ got, want string }{
		{arrives[blob](t, `{"Data":"AQID"}`, true), "{[1 2 3]}"},
		{arrives[blob](t, `{"Data":"AQID"}`, false), "{[65 81 73 68]}"},
		{arrives[blob](t, `{"Data":"tea"}`, true), `Data: "tea" is not base64`},
		{arrives[struct{ Data any }](t, `{"Data":["AQID"]}`, true), "{[AQID]}"},
		{arrives[[]byte](t, `"AQID"`, true), "[1 2 3]"},
		{arrives[[]byte](t, `"tea"`, true), "is not base64"},
		{arrives[[]byte](t, `[7]`, true), "[145 7]"},
		{arrives[hexID](t, `"0a0b"`, true), "[10 11]"},
		{arrives[hexID](t, `"Cgs="`, true), "[10 11]"},
		{arrives[[4]byte](t, `"AQID"`, true), "the base64 of 3 bytes where 4 go"},
		{arrives[map[int8]bool](t, `{"-1":true}`, true), "map[-1:true]"},
		{arrives[map[int8]bool](t, `{"128":true}`, true), "128 does not fit int8"},
		{arrives[map[uint]bool](t, `{"1":true,"01":false}`, true), "[1]: the key comes twice"},
		{arrives[map[uint]bool](t, `{"one":true}`, true), `"one" is no uint`},
		{arrives[[]float32](t, `["NaN","-Inf"]`, true), fmt.Sprint([]float64{math.NaN(), math.Inf(-1)})},
		{arrives[[]float64](t, `["1"]`, true), "[0]: a string where a number goes"},
		{arrives[[]netip.Addr](t, `["wAACAQ==","192.0.2.2"]`, true), "[192.0.2.1 192.0.2.2]"},
		{arrives[[]digest](t, `["AQI=","010203"]`, true), "[[1 2] [1 2 3]]"},
		{arrives[[]digest](t, `["0102"]`, true), "[0]: the string is valid both as this type's text and as the base64"},
		{arrives[sealed](t, `{"parts":["AQI=","AQID"]}`, true), "{[1 2] [1 2 3]}"},
		{arrives[sealed](t, `{"parts":["AQI=","tea"]}`, true), `["parts"]: "tea" is not base64`},
		{arrives[extension](t, `{"ext":77,"data":"AQID"}`, true), "{[1 2 3]}"},
	} {
		if !strings.Contains(tt.got, tt.want) {
			t.Errorf("got %s, want %s", tt.got, tt.want)
		}
	}
}

func TestErrorsQuoteLittleOfTheirInput(t *testing.T) {
	digits := strings.Repeat("9", 4<<20)
	for _, text := range []string{digits, digits + ".5", fmt.Sprintf(`{%[1]q:1,%[1]q:2}`, digits), `{"$float32":` + digits + `}`, `{"$\u001b[2J":1}`} {
		if _, err := jsonpack.FromExactJSON([]byte(text)); err == nil || len(err.Error()) > 300 || strings.Contains(err.Error(), "\x1b") {
			t.Errorf("%.20s: got %.400q", text, err)
		}
	}
}
