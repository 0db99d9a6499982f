package rpc

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/vmihailenco/msgpack/v5"
)

func TestRegisterTypeRefusesMistakes(t *testing.T) {
	t.Parallel()
	type used struct{ A int }
	if _, err := Encode(nil, struct{ List []used }{}); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		register func()
		want     string
	}{
		{RegisterType[used], "RegisterType[rpc.used]: the type has already been used"},
		{RegisterType[*used], "fixed encoding"},
		{RegisterType[[]string], "fixed encoding"},
		{RegisterType[int], "fixed encoding"},
		{RegisterType[fmt.Stringer], "fixed encoding"},
		{RegisterType[time.Time], "fixed encoding"},
	} {
		func() {
			defer func() {
				if got := fmt.Sprint(recover()); !strings.Contains(got, c.want) {
					t.Errorf("panic %q, want %q", got, c.want)
				}
			}()
			c.register()
		}()
	}
}

// Declaring a method does not yet fix the encodings of its types, and a registration may be repeated.
func TestRegisterTypeAfterDeclaration(t *testing.T) {
	t.Parallel()
	type declared struct{ A int }
	NewMethod[declared, declared]("test.Declared")
	RegisterType[declared]()
	if _, err := Encode(nil, declared{}); err != nil {
		t.Fatal(err)
	}
	RegisterType[declared]()
}

// Not parallel: the library's registry of extensions has no lock.
func TestExtensionInAnyNeedsRegisterType(t *testing.T) {
	type (
		forgotten  struct{ n byte }
		remembered struct{ n byte }
	)
	for id, value := range map[int8]any{20: forgotten{7}, 21: remembered{7}} {
		msgpack.RegisterExtEncoder(id, value, func(*msgpack.Encoder, reflect.Value) ([]byte, error) { return []byte{7}, nil })
		msgpack.RegisterExtDecoder(id, value, func(d *msgpack.Decoder, v reflect.Value, size int) error {
			v.Set(reflect.ValueOf(value))
			return d.ReadFull(make([]byte, size))
		})
		t.Cleanup(func() { msgpack.UnregisterExt(id) })
	}
	RegisterType[remembered]()

	var v any
	if err := Decode([]byte("\xd4\x14\x07"), &v); err == nil || !strings.Contains(err.Error(), "rpc.RegisterType") {
		t.Errorf("a type that only the library knows: %v, %v", v, err)
	}
	const stored = "\xd4\x15\x07"
	if err := Decode([]byte(stored), &v); err != nil || v != (remembered{7}) {
		t.Fatalf("a registered type: %v, %v", v, err)
	}
	if b, err := Encode(nil, v); err != nil || string(b) != stored {
		t.Errorf("encoded again as % x, %v", b, err)
	}
}
