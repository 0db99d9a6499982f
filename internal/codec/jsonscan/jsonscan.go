// Package jsonscan reads JSON text from memory without copying it. It uses jsontext, which is several
// times as fast as encoding/json.
package jsonscan

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"sync"
)

// Decoder reads one text. The values that it returns are parts of that text. It checks only the syntax, not
// the encoding of strings or the uniqueness of names.
type Decoder struct {
	jsontext.Decoder
	text bytes.Buffer
}

var decoders = sync.Pool{New: func() any { return new(Decoder) }}

// Open returns a decoder, which the caller must close.
func Open(text []byte) *Decoder {
	d := decoders.Get().(*Decoder)
	d.text = *bytes.NewBuffer(text)
	d.Reset(&d.text, jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	return d
}

// Close recycles d.
func (d *Decoder) Close() { decoders.Put(d) }

// ErrNotObject means that a text does not start with an object.
var ErrNotObject = errors.New("not an object")

// Members calls visit with the name and the value of each member of the object in text. It stops at an error.
func Members(text []byte, visit func(name string, value []byte) error) error {
	d := Open(text)
	defer d.Close()
	if start, _ := d.ReadToken(); start.Kind() != '{' {
		return ErrNotObject
	}
	for {
		token, err := d.ReadToken()
		if err != nil {
			return explain(err)
		} else if token.Kind() == '}' {
			return d.End()
		}
		name := token.String()
		value, err := d.ReadValue()
		if err != nil {
			return explain(err)
		}
		if err := visit(name, value); err != nil {
			return err
		}
	}
}

// End returns an error unless only white space remains.
func (d *Decoder) End() error {
	if len(bytes.TrimLeft(d.UnreadBuffer(), " \t\r\n")) > 0 {
		return fmt.Errorf("text after the top-level value (after byte %d)", d.InputOffset())
	}
	return nil
}

// explain rewrites a Decoder's error for the author of the text.
func explain(err error) error {
	if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		return fmt.Errorf("%w (after byte %d)", syntax.Err, syntax.ByteOffset)
	} else if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}
