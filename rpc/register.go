package rpc

import (
	"encoding/json"
	"fmt"
	"reflect"

	"github.com/vmihailenco/msgpack/v5"
)

// RegisterType makes calls, entities and workflows encode T with the functions that are registered for
// it in github.com/vmihailenco/msgpack/v5: by Register, or by RegisterExtEncoder and RegisterExtDecoder.
// That library does not tell which types it knows, so without RegisterType such functions are ignored.
//
// You need it only for a type that you cannot give methods. A type with MarshalMsgpack or EncodeMsgpack,
// which includes any type passed to msgpack.RegisterExt, always goes through the library.
// The library does not check that a number fits its field, so never register a type without such functions.
//
// The registration holds for the whole process, and may be repeated. Make it before you declare a
// method or kind that uses T. RegisterType panics if T has already been used with its default encoding,
// and if T is a pointer, an interface, time.Time, or a predeclared or unnamed type.
func RegisterType[T any]() {
	t := reflect.TypeFor[T]()
	if err := types().Register(t); err != nil {
		panic(fmt.Sprintf("rpc: RegisterType[%v]: %v", t, err))
	}
}

// IgnoreUnexported declares that the fields of T that are not sent may be lost, like the tag msgpack:"-" on each. It changes
// no encoding. You need it for a type of another package that has such fields and a method like MarshalJSON, if a declaration
// panics because that method may need them. Call it before you declare a method or kind that uses T.
func IgnoreUnexported[T any]() { types().IgnoreUnexported(reflect.TypeFor[T]()) }

// RegisterJSON is RegisterType for a type whose data only its MarshalJSON and UnmarshalJSON reach, such as
// resource.Quantity of Kubernetes. T is then sent as a string that holds its JSON, also by other users of the msgpack
// library in this process. Call it as RegisterJSON[resource.Quantity](), on all nodes and clients.
func RegisterJSON[T any, Pointer interface {
	*T
	json.Marshaler
	json.Unmarshaler
}]() {
	RegisterType[T]()
	encode := func(e *msgpack.Encoder, v reflect.Value) error {
		text, err := Pointer(new(v.Interface().(T))).MarshalJSON()
		if err != nil {
			return err
		}
		return e.EncodeString(string(text))
	}
	decode := func(d *msgpack.Decoder, v reflect.Value) error {
		text, err := d.DecodeBytes()
		if err != nil {
			return fmt.Errorf("want a string that holds the JSON of %v", v.Type())
		}
		return json.Unmarshal(text, v.Addr().Interface()) // It rejects the invalid JSON that UnmarshalJSON need not expect.
	}
	var zero T
	msgpack.Register(zero, encode, decode)
}
