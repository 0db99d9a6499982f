package pack

import (
	"fmt"
	"reflect"
	"strconv"
	"strings"

	"github.com/meshnode/meshnode/transport/wire"
)

// PathError is an error with the path to the affected part of the value, such as Items[3].Count.
type PathError struct {
	path string // ".Items[3].Count"
	Err  error
}

func (e *PathError) Error() string { return e.Path() + ": " + e.Err.Error() }

// Path returns the path. It consists of field names, indexes and keys.
func (e *PathError) Path() string { return strings.TrimPrefix(e.path, ".") }

func (e *PathError) Unwrap() error { return e.Err }

// at prepends step, such as ".Name" or "[3]", to the error's path. It returns the size and syntax
// errors of package wire unchanged, except for ErrTooDeep.
func at(err error, step string) error {
	if p, ok := err.(*PathError); ok {
		p.path = step + p.path
		return p
	}
	switch err { // not errors.Is: the error of a value's own method may unwrap forever
	case wire.ErrTooLarge, wire.ErrTruncated, wire.ErrLength, wire.ErrMalformed, wire.ErrTrailing:
		return err
	}
	return &PathError{path: step, Err: err}
}

// atField, atIndex and atKey are at for the parts of structs, lists and maps.
func atField(err error, name string) error { return at(err, "."+name) }

func atIndex(err error, i int) error { return at(err, fmt.Sprintf("[%d]", i)) }

// maxKeyInPath is how many bytes of a map's key appear in a path.
const maxKeyInPath = 40

func atKey(err error, key any) error {
	if s, ok := key.(string); ok {
		return at(err, fmt.Sprintf("[%.*q]", maxKeyInPath, s))
	}
	text := keyText(key)
	return at(err, "["+text[:min(len(text), maxKeyInPath)]+"]")
}

// keyText formats a map key for an error path. For non-scalar keys it returns only the type,
// because they may be cyclic or have methods that never return.
func keyText(key any) string {
	switch v := reflect.ValueOf(key); {
	case v.Kind() == reflect.String:
		return strconv.Quote(v.String()[:min(v.Len(), maxKeyInPath)])
	case v.Kind() == reflect.Bool:
		return strconv.FormatBool(v.Bool())
	case v.CanInt():
		return strconv.FormatInt(v.Int(), 10)
	case v.CanUint():
		return strconv.FormatUint(v.Uint(), 10)
	case v.CanFloat():
		return strconv.FormatFloat(v.Float(), 'g', -1, 64)
	}
	return fmt.Sprintf("%T", key)
}

// typeError returns the error for a value of the wrong kind. code is the first byte of the value.
func typeError(code byte, want string) error {
	return fmt.Errorf("%s where %s goes", kindOf(code), want)
}

func kindOf(code byte) string {
	switch {
	case code < 0x80 || code >= 0xe0 || code >= 0xcc && code <= 0xd3:
		return "an integer"
	case code < 0x90 || code == 0xde || code == 0xdf:
		return "a map"
	case code < 0xa0 || code == 0xdc || code == 0xdd:
		return "an array"
	case code < 0xc0 || code >= 0xd9 && code <= 0xdb:
		return "a string"
	case code == 0xc0:
		return "nil"
	case code == 0xc2 || code == 0xc3:
		return "a bool"
	case code >= 0xc4 && code <= 0xc6:
		return "binary"
	case code == 0xca || code == 0xcb:
		return "a float"
	case code == 0xc1:
		return "no msgpack"
	}
	return "an extension value"
}
