package rpc_test

import (
	"bytes"
	"net/netip"
	"testing"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/meshnode/meshnode/rpc"
)

// The unmarshallers of these types keep their input.
type (
	keptBinary    struct{ data []byte }
	keptArray     struct{ data *[1]byte }
	keptText      struct{ inner *struct{ parts [][]byte } }
	keptMsgpack   struct{ data []byte }
	keptExtension struct{ data []byte }
)

func (k keptBinary) MarshalBinary() ([]byte, error) { return k.data, nil }

func (k *keptBinary) UnmarshalBinary(data []byte) error {
	k.data = data
	return nil
}

func (k keptArray) MarshalBinary() ([]byte, error) { return k.data[:], nil }

func (k *keptArray) UnmarshalBinary(data []byte) error {
	k.data = (*[1]byte)(data)
	return nil
}

func (k keptText) MarshalText() ([]byte, error) { return k.inner.parts[0], nil }

func (k *keptText) UnmarshalText(data []byte) error {
	k.inner = &struct{ parts [][]byte }{[][]byte{data}}
	return nil
}

func (k keptMsgpack) MarshalMsgpack() ([]byte, error) { return k.data, nil }

func (k *keptMsgpack) UnmarshalMsgpack(data []byte) error {
	k.data = data
	return nil
}

func (k *keptExtension) MarshalMsgpack() ([]byte, error) { return k.data, nil }

func (k *keptExtension) UnmarshalMsgpack(data []byte) error {
	k.data = data
	return nil
}

func TestUnmarshallersMayKeepTheirInput(t *testing.T) {
	msgpack.RegisterExt(23, (*keptExtension)(nil))
	type message struct {
		Binary    keptBinary
		Array     keptArray
		Text      keptText
		Msgpack   keptMsgpack
		Extension *keptExtension
		Any       any
	}
	var buffer []byte
	decoded := make([]message, 8)
	for i := range decoded {
		data := []byte{byte(i)}
		sent := message{keptBinary{data}, keptArray{(*[1]byte)(data)}, keptText{&struct{ parts [][]byte }{[][]byte{data}}}, keptMsgpack{data}, &keptExtension{data}, &keptExtension{data}}
		var err error
		if buffer, err = rpc.Encode(buffer[:0], &sent); err != nil {
			t.Fatal(err)
		}
		if err := rpc.Decode(buffer, &decoded[i]); err != nil {
			t.Fatal(err)
		}
	}
	for i, m := range decoded {
		for name, got := range map[string][]byte{
			"UnmarshalBinary":        m.Binary.data,
			"a pointer to an array":  m.Array.data[:],
			"UnmarshalText":          m.Text.inner.parts[0],
			"UnmarshalMsgpack":       m.Msgpack.data,
			"an extension":           m.Extension.data,
			"an extension in an any": m.Any.(*keptExtension).data,
		} {
			if !bytes.Equal(got, []byte{byte(i)}) {
				t.Errorf("%s has kept %v of message %d", name, got, i)
			}
		}
	}
}

// An address cannot refer to the input of its unmarshaller, so it needs no copy.
func TestDecodingAnAddressCopiesNothing(t *testing.T) {
	allocations := func(v any) float64 {
		encoded, err := rpc.Encode(nil, v)
		if err != nil {
			t.Fatal(err)
		}
		return testing.AllocsPerRun(100, func() { _ = rpc.Decode(encoded, v) })
	}
	address := allocations(new(netip.MustParseAddr("10.0.0.1")))
	if kept := allocations(&keptBinary{[]byte{10, 0, 0, 1}}); address >= kept {
		t.Errorf("an address takes %v allocations, and a type that keeps its input %v", address, kept)
	}
}
