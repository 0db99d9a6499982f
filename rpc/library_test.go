package rpc

import (
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/vmihailenco/msgpack/v5"
)

type (
	// ringed uses the library to encode itself and its content.
	ringed struct{ To any }
	// chatty may write more or less than one value.
	chatty struct{ Times int }
	// stubborn keeps writing whatever the encoder returns.
	stubborn struct{ Times int }
	// coded is registered as an extension, with its own marshallers.
	coded struct{ N byte }
	// sealed can be sent only because it is registered.
	sealed struct{ Done func() }
	// spelled is registered although it has methods of package encoding.
	spelled struct{ A int }
	// proxied is registered to be sent as another struct.
	proxied struct{ A int }
	dto     struct{ B int }
)

func (r ringed) EncodeMsgpack(e *msgpack.Encoder) error { return e.Encode(map[string]any{"to": r.To}) }

func (r *ringed) DecodeMsgpack(d *msgpack.Decoder) error { _, err := d.DecodeInterface(); return err }

func (c *chatty) EncodeMsgpack(e *msgpack.Encoder) error {
	for i := range c.Times {
		if err := e.EncodeInt(int64(i)); err != nil {
			return err
		}
	}
	return nil
}

func (s *stubborn) EncodeMsgpack(e *msgpack.Encoder) error {
	for range s.Times {
		_ = e.EncodeArrayLen(1)
	}
	return nil
}
func (c *coded) MarshalMsgpack() ([]byte, error) { return []byte{c.N}, nil }
func (c *coded) UnmarshalMsgpack(b []byte) error { c.N = b[0]; return nil }
func (spelled) MarshalText() ([]byte, error)     { return []byte("text"), nil }
func (s *spelled) UnmarshalText(b []byte) error  { s.A = len(b); return nil }

// The same bounds apply to types that the library encodes.
func TestBoundsOfTheLibrary(t *testing.T) {
	t.Parallel()
	ring := &ringed{}
	ring.To = ring
	inside := map[string]any{}
	inside["x"] = []any{ringed{inside}}
	wide := []any{"x"}
	for range 60 {
		wide = []any{wide, wide}
	}
	for _, c := range []struct {
		v    any
		code Code
		text string
	}{
		{ring, InvalidArgument, "rpc.ringed nests deeper than 64 levels, or contains itself"},
		{inside, InvalidArgument, "nests deeper than 64 levels, or contains itself"},
		{ringed{wide}, ResourceExhausted, "rpc.ringed takes more than 65536 bytes"},
		{&chatty{2}, InvalidArgument, "rpc.chatty cannot be encoded: rpc.chatty: the type's custom marshaller did not write exactly one msgpack value"},
		{[]*chatty{{1}, {0}}, InvalidArgument, "[1]: rpc.chatty: the type's custom marshaller did not write exactly one msgpack value"},
		{&stubborn{1 << 20}, InvalidArgument, "nests deeper than 64 levels"},
		{map[string]any{"a": ringed{make(chan int)}}, InvalidArgument, `["a"]: msgpack: Encode(unsupported chan int)`},
	} {
		b, err := encode([]byte("head"), c.v, boundsOf(64<<10))
		var e *Error
		if !errors.As(err, &e) || e.Code != c.code || !strings.Contains(e.Message, c.text) || string(b) != "head" {
			t.Errorf("%T: %q, %v; want %v with %q", c.v, b, err, c.code, c.text)
		}
	}
	if b, err := Encode(nil, ringed{ringed{1}}); err != nil || string(b) != "\x81\xa2to\x81\xa2to\x01" {
		t.Errorf("% x, %v", b, err)
	}
	if b, err := Encode(nil, []chatty{{1}}); err != nil || string(b) != "\x91\x00" {
		t.Errorf("% x, %v", b, err)
	}
}

// Types registered with the library keep their own encoding, in typed fields and in any. Not
// parallel: the library's registry has no lock.
func TestExtensions(t *testing.T) {
	msgpack.RegisterExt(7, (*coded)(nil))
	t.Cleanup(func() { msgpack.UnregisterExt(7) })
	msgpack.RegisterExtEncoder(8, sealed{}, func(*msgpack.Encoder, reflect.Value) ([]byte, error) { return []byte("s"), nil })
	msgpack.RegisterExtDecoder(8, sealed{}, func(d *msgpack.Decoder, _ reflect.Value, n int) error { return d.ReadFull(make([]byte, n)) })
	msgpack.Register(spelled{}, func(e *msgpack.Encoder, _ reflect.Value) error { return e.EncodeInt(5) },
		func(d *msgpack.Decoder, v reflect.Value) error {
			n, err := d.DecodeInt()
			v.Field(0).SetInt(int64(n))
			return err
		})
	msgpack.Register(proxied{}, func(e *msgpack.Encoder, v reflect.Value) error { return e.Encode(dto{int(v.Field(0).Int())}) },
		func(d *msgpack.Decoder, v reflect.Value) error {
			var o dto
			err := d.Decode(&o)
			v.Field(0).SetInt(int64(o.B))
			return err
		})
	RegisterType[sealed]()
	RegisterType[spelled]()
	RegisterType[proxied]()
	type all struct {
		C    coded
		P    *coded
		S    []sealed
		T    spelled
		X    proxied
		Any  any
		Time any
	}
	m := NewMethod[all, all]("test.Extensions") // sealed can be sent since it is registered
	in := all{C: coded{1}, P: &coded{2}, S: []sealed{{}}, T: spelled{5}, X: proxied{9}, Any: &coded{3}, Time: time.Unix(9, 0)}
	b, err := m.Spec().request.Encode(nil, &in, 0)
	if err != nil {
		t.Fatal(err)
	}
	const want = "\x87\xa1C\xd4\x07\x01\xa1P\xd4\x07\x02\xa1S\x91\xd4\x08s\xa1T\x05\xa1X\x81\xa1B\x09\xa3Any\xd4\x07\x03\xa4Time\xd6\xff\x00\x00\x00\x09"
	if string(b) != want {
		t.Errorf("encoded as\n% x, want\n% x", b, want)
	}
	got, err := m.Spec().request.Decode(b)
	if err != nil || !reflect.DeepEqual(*got.(*all), in) {
		t.Errorf("%+v, %v; want %+v", got, err, in)
	}
	if err := Decode([]byte("\xd4\x09x"), new(any)); err == nil || !strings.Contains(err.Error(), "ext id=9") {
		t.Errorf("an extension that nobody knows: %v", err)
	}
	if err := Decode([]byte("\x81\xa1C\xd4\x08x"), new(all)); err == nil || !strings.Contains(err.Error(), "C: ") {
		t.Errorf("another extension: %v", err)
	}
}

type (
	// color has no text for its zero value.
	color int
	tags  []string
	// Tree embeds itself.
	Tree struct {
		*Tree
		N uint8
	}
	loop *loop
)

func (color) MarshalText() ([]byte, error) { return nil, errors.New("no such color") }

// Types that the library cannot encode follow the same rules as all others.
func TestTypesThatTheLibraryFailsOn(t *testing.T) {
	t.Parallel()
	const tooLarge = "\x81\xa1N\xcd\x01\x2c"
	for _, v := range []any{
		&struct {
			dto
			C color
			N uint8
		}{},
		&struct {
			tags
			N uint8
		}{},
		&Tree{},
		&struct {
			In [1]Tree
			N  uint8
		}{},
	} {
		if err := Decode([]byte(tooLarge), v); err == nil || !strings.Contains(err.Error(), "300 does not fit") {
			t.Errorf("%T: %v", v, err)
		}
	}
	for _, v := range []any{
		&struct {
			dto
			F func()
		}{},
		&struct{ P loop }{},
	} {
		if err := types().Check(reflect.TypeOf(v)); err == nil {
			t.Errorf("%T can travel", v)
		}
	}
}
