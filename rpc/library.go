package rpc

import (
	"errors"
	"fmt"
	"reflect"
	"sync"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/meshnode/meshnode/internal/codec/pack"
	"github.com/meshnode/meshnode/transport/wire"
)

// library adapts the msgpack library to pack.Library. It handles types with custom encodings: those
// that implement the library's interfaces or are passed to RegisterType.
type library struct{}

// encoder is a msgpack encoder with its output buffer, and decoder one with its input. Each is
// pooled as one object, because the library would otherwise allocate on every use.
//
// Invariant: once err is set, buf does not grow.
type encoder struct {
	enc   *msgpack.Encoder
	buf   []byte
	start int // offset of the value in buf
	end   int // the maximum length of buf
	scan  wire.Scanner
	err   error
}

type decoder struct {
	dec *msgpack.Decoder
	in  extensionGuard
}

var (
	encoders = sync.Pool{New: func() any { return &encoder{enc: msgpack.NewEncoder(nil)} }}
	decoders = sync.Pool{New: func() any { return &decoder{dec: msgpack.NewDecoder(nil)} }}
)

// Write appends b and checks the encoding so far against the bounds. This stops the encoder if a
// value contains itself.
func (e *encoder) Write(b []byte) (int, error) {
	if e.err == nil && len(e.buf)+len(b) > e.end {
		e.err = wire.ErrTooLarge
	}
	if e.err == nil {
		e.buf = append(e.buf, b...)
		_, e.err = e.scan.Next(e.buf[e.start:])
	}
	if e.err != nil {
		return 0, e.err
	}
	return len(b), nil
}

// WriteByte implements io.ByteWriter.
func (e *encoder) WriteByte(b byte) error {
	_, err := e.Write([]byte{b})
	return err
}

var errNotOne = errors.New("the type's custom marshaller did not write exactly one msgpack value")

// Append implements pack.Library.
func (library) Append(dst []byte, v reflect.Value, b pack.Bounds) ([]byte, error) {
	e := encoders.Get().(*encoder)
	e.buf = dst
	e.start = len(dst)
	e.end = len(dst) + b.Size
	e.err = nil
	e.scan.Reset(b.Size, b.Depth)
	// A custom marshaller may have changed the settings.
	e.enc.Reset(e)
	e.enc.UseCompactInts(true)
	e.enc.SetCustomStructTag(fallbackTag)
	e.enc.SetSortMapKeys(b.Sorted)
	err := e.enc.EncodeValue(v)
	out, failed := e.buf, e.err
	n, _ := e.scan.Next(out[len(dst):])
	e.buf = nil
	encoders.Put(e)
	switch {
	case failed != nil: // the library may have reworded the error
		return dst, failed
	case err != nil:
		return dst, err
	case n == 0 || n != len(out)-len(dst):
		return dst, fmt.Errorf("%v: %w", v.Type(), errNotOne)
	}
	return out, nil
}

// Decode implements pack.Library. b must have been validated, because the library allocates
// according to the lengths that b declares.
func (library) Decode(b []byte, v reflect.Value) error {
	return withDecoder(b, func(d *msgpack.Decoder) error { return d.DecodeValue(v) })
}

// Extension implements pack.Library.
func (library) Extension(b []byte) (v any, err error) {
	err = withDecoder(b, func(d *msgpack.Decoder) error {
		v, err = d.DecodeInterfaceLoose()
		return err
	})
	return v, err
}

func withDecoder(b []byte, decode func(*msgpack.Decoder) error) error {
	d := decoders.Get().(*decoder)
	d.in.Reset(b)
	d.in.payloads = extensions(d.in.payloads[:0], b)
	d.dec.Reset(&d.in)
	d.dec.UseLooseInterfaceDecoding(true)
	d.dec.SetCustomStructTag(fallbackTag)
	if err := decode(d.dec); err != nil {
		// Do not reuse the decoder: it keeps the data that it was recording when it failed.
		return err
	}
	if len(d.in.payloads) > 0 { // The unmarshaller of an extension gets the decoder's buffer, and may keep it.
		*d.dec = msgpack.Decoder{}
	}
	if cap(d.in.payloads) <= maxPooledPayloads {
		d.in.Reset(nil)
		decoders.Put(d)
	}
	return nil
}

// Methods implements pack.Library.
func (library) Methods(t reflect.Type) (encodes, decodes bool) {
	p := reflect.PointerTo(t)
	encodes = p.Implements(reflect.TypeFor[msgpack.CustomEncoder]()) || p.Implements(reflect.TypeFor[msgpack.Marshaler]())
	decodes = p.Implements(reflect.TypeFor[msgpack.CustomDecoder]()) || p.Implements(reflect.TypeFor[msgpack.Unmarshaler]())
	return encodes, decodes
}
