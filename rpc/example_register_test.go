package rpc_test

import (
	"fmt"
	"image/color"
	"log"
	"reflect"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/meshnode/meshnode/rpc"
)

// A type of another package cannot get methods, so register functions for it. Here a gray level
// is sent as a number instead of a map.
func ExampleRegisterType() {
	msgpack.Register(color.Gray{},
		func(e *msgpack.Encoder, v reflect.Value) error {
			return e.EncodeUint(uint64(v.Interface().(color.Gray).Y))
		},
		func(d *msgpack.Decoder, v reflect.Value) error {
			level, err := d.DecodeUint8()
			v.Set(reflect.ValueOf(color.Gray{Y: level}))
			return err
		})
	rpc.RegisterType[color.Gray]()

	encoded, err := rpc.Encode(nil, []color.Gray{{Y: 1}, {Y: 127}})
	if err != nil {
		log.Fatal(err)
	}
	var levels []color.Gray
	if err := rpc.Decode(encoded, &levels); err != nil {
		log.Fatal(err)
	}
	fmt.Printf("% x is %v\n", encoded, levels)
	// Output: 92 01 7f is [{1} {127}]
}
