package gatewaytest

import (
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"net/netip"
	"net/url"
	"reflect"
	"time"

	"github.com/vmihailenco/msgpack/v5"
)

// opaque has bytes that only its own methods reach.
type opaque struct{ data []byte }

func (o opaque) EncodeMsgpack(e *msgpack.Encoder) error { return e.EncodeBytes(o.data) }

func (o *opaque) DecodeMsgpack(d *msgpack.Decoder) (err error) {
	o.data, err = d.DecodeBytes()
	return err
}

// compositeKey is the only generated type that JSON cannot send back.
type compositeKey struct{ A int }

// generator makes types and their values. The names of all fields start with "Field".
type generator struct{ *rand.Rand }

func pick[T any](g generator, values ...T) T { return values[g.IntN(len(values))] }

// leaves returns a random value of each type that is not composed of generated ones.
func (g generator) leaves() []any {
	data := make([]byte, pick(g, 0, 1, 2, 3, 40, 300))
	for i := range data {
		data[i] = byte(g.Uint32())
	}
	return []any{
		g.IntN(2) == 0, int8(g.Uint32()), int64(g.Uint64()), g.Uint64(), g.Float32(),
		[2]byte{byte(g.Uint32()), 1},
		pick(g, "", "tea", "AQID", "NaN", "7", "größe \x00\"<"), netip.AddrFrom4([4]byte{192, 0, 2, byte(g.Uint32())}),
		compositeKey{g.Int()},
		// The rest cannot be keys.
		pick(g, g.NormFloat64(), 3, 1e300, math.Inf(-1), math.NaN()), data, time.Unix(g.Int64N(1e10), g.Int64N(1e9)),
		*big.NewInt(g.Int64()),
		url.URL{Scheme: "https", Host: "example.com"},
		opaque{data},
	}
}

const keyTypes = 9 // the first of leaves

func (g generator) typeOf(depth int) reflect.Type {
	if depth == 0 {
		return reflect.TypeOf(pick(g, g.leaves()...))
	}
	elem := g.typeOf(g.IntN(depth))
	switch g.IntN(5) {
	case 0:
		return reflect.SliceOf(elem)
	case 1:
		return reflect.ArrayOf(2, elem)
	case 2:
		return reflect.PointerTo(elem)
	case 3:
		return reflect.MapOf(reflect.TypeOf(pick(g, g.leaves()[:keyTypes]...)), elem)
	}
	return g.structOf(depth)
}

func (g generator) structOf(depth int) reflect.Type {
	fields := make([]reflect.StructField, pick(g, 1, 3, 17))
	for i := range fields {
		fields[i] = reflect.StructField{Name: fmt.Sprint("Field", i), Type: g.typeOf(g.IntN(depth))}
	}
	return reflect.StructOf(fields)
}

func (g generator) valueOf(t reflect.Type) reflect.Value {
	for _, leaf := range g.leaves() {
		if reflect.TypeOf(leaf) == t {
			return reflect.ValueOf(leaf)
		}
	}
	v := reflect.New(t).Elem()
	switch t.Kind() {
	case reflect.Slice:
		for range g.IntN(3) {
			v = reflect.Append(v, g.valueOf(t.Elem()))
		}
	case reflect.Array:
		v.Index(1).Set(g.valueOf(t.Elem()))
	case reflect.Pointer:
		v.Set(reflect.New(t.Elem()))
		v.Elem().Set(g.valueOf(t.Elem()))
	case reflect.Map:
		v.Set(reflect.MakeMap(t))
		for range 1 + g.IntN(2) {
			v.SetMapIndex(g.valueOf(t.Key()), g.valueOf(t.Elem()))
		}
	case reflect.Struct:
		for i := range t.NumField() {
			v.Field(i).Set(g.valueOf(t.Field(i).Type))
		}
	}
	return v
}
