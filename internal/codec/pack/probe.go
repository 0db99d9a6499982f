package pack

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"slices"
)

// A struct may keep its data in fields that we do not encode, and rely on methods that we do not call, as resource.Quantity
// of Kubernetes does with MarshalJSON. But such fields may also be a mere cache, and reflection does not tell. So this file
// needs a proof for each hidden field: a sample in which the field is set, and whose own encoding is the same without it.

// ownEncoding holds a value's own encoder and decoder, such as its MarshalJSON and UnmarshalJSON.
type ownEncoding struct {
	name   string // of the encoder
	encode func() ([]byte, error)
	decode func([]byte) error // nil if the type has none
}

// ownEncodingOf returns the encoding of an addressable value, or nil. It prefers one that has a decoder.
func ownEncodingOf(v reflect.Value) *ownEncoding {
	p := v.Addr().Interface()
	switch m := p.(type) {
	case interface {
		MarshalJSON() ([]byte, error)
		UnmarshalJSON([]byte) error
	}:
		return &ownEncoding{"MarshalJSON", m.MarshalJSON, m.UnmarshalJSON}
	case interface {
		GobEncode() ([]byte, error)
		GobDecode([]byte) error
	}:
		return &ownEncoding{"GobEncode", m.GobEncode, m.GobDecode}
	case interface {
		MarshalCBOR() ([]byte, error)
		UnmarshalCBOR([]byte) error
	}:
		return &ownEncoding{"MarshalCBOR", m.MarshalCBOR, m.UnmarshalCBOR}
	case interface {
		Marshal() ([]byte, error)
		Unmarshal([]byte) error
	}:
		return &ownEncoding{"Marshal", m.Marshal, m.Unmarshal}
	case interface{ MarshalJSON() ([]byte, error) }:
		return &ownEncoding{name: "MarshalJSON", encode: m.MarshalJSON}
	}
	return nil
}

// errUnproven is wrapped if a type is refused only for lack of a proof.
var errUnproven = errors.New("may need it")

// checkHiddenData refuses a type unless samples show that its own encoding needs none of its hidden fields.
func (c *compiler) checkHiddenData(t reflect.Type) error {
	if reflect.PointerTo(t).NumMethod() == 0 || c.asStruct != nil || c.types.ignoresUnexported(t) {
		return nil
	}
	own := ownEncodingOf(reflect.New(t).Elem())
	if own == nil {
		return nil
	}
	unproven, _ := c.hiddenIn(c.fullSample(t))
	if len(unproven) == 0 {
		return nil
	}
	found := c.probe(t)
	unproven = slices.DeleteFunc(unproven, func(f hiddenField) bool { return slices.Contains(found.unneeded, f) })
	const when = "before you declare this (for a package variable, in the init function of a package that you import)"
	switch {
	case found.loses:
		return fmt.Errorf("%v (from %s) has data that only its %s encodes, so that data would be lost; %s %s",
			t, t.PkgPath(), own.name, own.remedy(t), when)
	case len(unproven) == 0, c.isRegistered(t) && !found.mayLose: // A registration says that its functions encode the type.
		return nil
	}
	return fmt.Errorf(`%v (from %s) has the field %s, which is not sent, although its %s %w; to send that data, %s; `+
		`if the field may be lost, keep the encoding by tagging it msgpack:"-", or by calling rpc.IgnoreUnexported[%v]() %s`,
		t, t.PkgPath(), unproven[0].name, own.name, errUnproven, own.remedy(t), t, when)
}

// remedy says how to send all data of t.
func (f *ownEncoding) remedy(t reflect.Type) string {
	switch {
	case f.decode == nil:
		return "give the type MarshalBinary and UnmarshalBinary"
	case f.name == "MarshalJSON":
		return fmt.Sprintf("call rpc.RegisterJSON[%v]()", t)
	}
	return fmt.Sprintf("pass functions that use %s to msgpack.Register, and call rpc.RegisterType[%v]()", f.name, t)
}

// findings is what the samples of a type show.
type findings struct {
	unneeded []hiddenField // were set in a sample whose own encoding was the same without them
	loses    bool          // a value from the type's own decoder lost data
	mayLose  bool          // a sample lost data, but that sample may be invalid
}

func (c *compiler) probe(t reflect.Type) (found findings) {
	if hasChannel(t) {
		return found
	}
	for _, sample := range c.samplesOf(t) {
		decoded, ok := throughOwnEncoding(sample)
		if !ok {
			continue
		}
		_, set := c.hiddenIn(decoded)
		switch c.effectOfSending(decoded) {
		case changed:
			return findings{loses: true}
		case unchanged:
			found.unneeded = append(found.unneeded, set...)
		}
	}
	// The decoder may reject all samples, or leave a field zero. The encoder can still show that it ignores the field.
	_, set := c.hiddenIn(c.fullSample(t))
	small := c.effectOfSending(c.fullSample(t))
	large := c.effectOfSending(c.largeSample(t))
	if small == unchanged && large == unchanged {
		found.unneeded = append(found.unneeded, set...)
	}
	found.mayLose = small == changed || large == changed
	return found
}

// throughOwnEncoding encodes and decodes a sample with the type's own methods. ok is false if either fails or is missing.
func throughOwnEncoding(sample reflect.Value) (decoded reflect.Value, ok bool) {
	defer func() { _ = recover() }() // The sample is invalid.
	text, err := ownEncodingOf(sample).encode()
	decoded = reflect.New(sample.Type()).Elem()
	own := ownEncodingOf(decoded)
	return decoded, err == nil && own.decode != nil && own.decode(text) == nil
}

// effect is what sending a value does to its own encoding.
type effect uint8

const (
	unknown effect = iota // the value has no stable encoding
	unchanged
	changed
)

// effectOfSending compares the own encoding of v with and without its hidden fields. It leaves those fields zero.
func (c *compiler) effectOfSending(v reflect.Value) (e effect) {
	defer func() { _ = recover() }() // The value is invalid, or is unusable without its hidden fields.
	own := ownEncodingOf(v)
	whole, err := own.sortedBytes()
	if again, _ := own.sortedBytes(); err != nil || !bytes.Equal(whole, again) {
		return unknown
	}
	sent := c.registeredBytes(v)
	c.dropHidden(v)
	if !bytes.Equal(sent, c.registeredBytes(v)) { // The registered functions send the hidden fields.
		return unchanged
	}
	e = changed // also if the next line panics
	if rest, err := own.sortedBytes(); err == nil && bytes.Equal(whole, rest) {
		return unchanged
	}
	return changed
}

// sortedBytes returns what is equal for two encodings that differ only in spaces, quotes or the order of a map.
func (f *ownEncoding) sortedBytes() ([]byte, error) {
	b, err := f.encode()
	return slices.DeleteFunc(slices.Sorted(slices.Values(b)), func(c byte) bool { return c == ' ' || c == '"' }), err
}

// registeredBytes returns nil unless v's type is registered. A registration without functions loses the same fields.
func (c *compiler) registeredBytes(v reflect.Value) (b []byte) {
	if c.isRegistered(v.Type()) {
		b, _ = c.types.cfg.Library.Append(nil, v, Bounds{Size: 1 << 20, Depth: c.types.cfg.MaxDepth, Sorted: true})
	}
	return b
}
