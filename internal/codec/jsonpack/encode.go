package jsonpack

import (
	"bytes"
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/meshnode/meshnode/internal/codec/jsonscan"
	"github.com/meshnode/meshnode/transport/wire"
)

// FromJSON converts the one JSON value in text to msgpack. The error is one line. Only a syntax
// error includes the byte offset.
func FromJSON(text []byte) ([]byte, error) { return fromJSON(text, false) }

func fromJSON(text []byte, exact bool) ([]byte, error) {
	if !utf8.Valid(text) {
		return nil, errors.New("the text is not UTF-8")
	}
	in := jsonscan.Open(text)
	defer in.Close()
	packed, err := parser{in, exact}.value(make([]byte, 0, len(text)+8), 0)
	if err = cmp.Or(err, in.End()); err != nil {
		return nil, cmp.Or(syntaxError(text), err)
	}
	if hasUnpairedSurrogate(text) {
		return nil, errors.New("a string has an unpaired surrogate, which UTF-8 cannot represent")
	}
	return packed, nil
}

// syntaxError returns the first syntax error in text, which explains more than a limit that precedes it.
func syntaxError(text []byte) error {
	if bytes.HasPrefix(text, []byte("\ufeff")) {
		return errors.New("it starts with a byte order mark; send UTF-8 without one")
	}
	var raw json.RawMessage
	err := json.Unmarshal(text, &raw)
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		return fmt.Errorf("%w (after byte %d)", err, syntax.Offset)
	}
	return err
}

// hasUnpairedSurrogate reports whether valid JSON has an escape that the decoder would silently
// replace with U+FFFD.
func hasUnpairedSurrogate(text []byte) bool {
	codeAt := func(b []byte) rune {
		if !bytes.HasPrefix(b, []byte(`\u`)) {
			return 0
		}
		code, _ := strconv.ParseUint(string(b[2:6]), 16, 16)
		return rune(code)
	}
	for i := bytes.IndexByte(text, '\\'); i >= 0; i = bytes.IndexByte(text, '\\') {
		if first := codeAt(text[i:]); !utf16.IsSurrogate(first) {
			text = text[i+2:]
		} else if utf16.DecodeRune(first, codeAt(text[i+6:])) != utf8.RuneError {
			text = text[i+12:]
		} else {
			return true
		}
	}
	return false
}

// parser converts JSON values to msgpack.
type parser struct {
	in    *jsonscan.Decoder
	exact bool
}

// value appends the next value, which is nested in depth containers.
func (p parser) value(dst []byte, depth int) ([]byte, error) {
	kind := p.in.PeekKind()
	if kind != '{' && kind != '[' {
		return p.scalar(dst)
	}
	if _, err := p.in.ReadToken(); err != nil {
		return nil, err
	}
	// In the exact form, the innermost level may be a tagged scalar or an empty container.
	if depth > wire.MaxBodyDepth || depth == wire.MaxBodyDepth && !p.exact {
		return nil, fmt.Errorf("it nests deeper than %d levels", wire.MaxBodyDepth)
	}
	if kind == '{' {
		return p.object(dst, depth+1)
	}
	start := len(dst)
	dst, count, err := p.elements(append(dst, 0), depth+1)
	if err != nil {
		return nil, err
	}
	return setHeader(dst, start, wire.AppendArrayHeader(make([]byte, 0, maxHeader), count)), nil
}

// maxHeader is the size in bytes of the longest header of an array or a map.
const maxHeader = 5

// setHeader replaces the byte that was reserved at dst[start], before the number of elements was known.
func setHeader(dst []byte, start int, header []byte) []byte {
	if len(header) == 1 {
		dst[start] = header[0]
		return dst
	}
	return slices.Replace(dst, start, start+1, header...)
}

func (p parser) scalar(dst []byte) ([]byte, error) {
	text, err := p.in.ReadValue()
	if err != nil {
		return nil, err
	}
	switch text[0] {
	case 'n':
		return wire.AppendNil(dst), nil
	case 't', 'f':
		return wire.AppendBool(dst, text[0] == 't'), nil
	case '"':
		return wire.AppendStr(dst, unquote(text)), nil
	}
	return appendNumber(dst, asString(text))
}

// unquote returns the content of a well-formed string, which may share its memory. That stays valid until fromJSON
// returns, because jsonscan reads the input in place.
func unquote(quoted []byte) string {
	if bytes.IndexByte(quoted, '\\') < 0 {
		return asString(quoted[1 : len(quoted)-1])
	}
	content, _ := jsontext.AppendUnquote(make([]byte, 0, len(quoted)), quoted) // fromJSON reports unpaired surrogates.
	return asString(content)
}

// appendNumber appends an integer as an integer and anything else as a float.
func appendNumber(dst []byte, text string) ([]byte, error) {
	if n, ok := shortNatural(text); ok {
		return wire.AppendUint(dst, n), nil
	}
	if strings.ContainsAny(text, ".eE") {
		f, err := strconv.ParseFloat(text, 64)
		if err != nil {
			return nil, fmt.Errorf("number %.40s does not fit a 64-bit float", text)
		}
		return wire.AppendFloat64(dst, f), nil
	}
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return wire.AppendInt(dst, n), nil
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return nil, fmt.Errorf("number %.40[1]s does not fit 64 bits; write %.40[1]s.0 for a float", text)
	}
	return wire.AppendUint(dst, n), nil
}

// shortNatural parses a number that has only digits, and too few to overflow. It is several times as fast as strconv.
func shortNatural(text string) (n uint64, ok bool) {
	const maxDigits = 19
	for i := range len(text) {
		digit := text[i] - '0'
		if digit > 9 {
			return 0, false
		}
		n = 10*n + uint64(digit)
	}
	return n, len(text) <= maxDigits
}

// elements appends those after an opening bracket, and returns their number.
func (p parser) elements(dst []byte, depth int) (_ []byte, count int, err error) {
	for ; p.in.PeekKind() != ']'; count++ {
		if dst, err = p.value(dst, depth); err != nil {
			return nil, 0, err
		}
	}
	_, err = p.in.ReadToken() // the closing bracket
	return dst, count, err
}

func (p parser) object(dst []byte, depth int) ([]byte, error) {
	start := len(dst)
	dst = append(dst, 0)
	var seen nameSet
	for p.in.PeekKind() != '}' {
		quoted, err := p.in.ReadValue()
		if err != nil {
			return nil, err
		}
		name := unquote(quoted)
		if p.exact && strings.HasPrefix(name, "$") {
			if seen.count > 0 {
				return nil, errNotAlone(name)
			}
			return p.tagged(dst[:start], name, depth)
		}
		if !seen.add(name) {
			return nil, fmt.Errorf("the name %.64q comes twice in one object", name)
		}
		if dst, err = p.value(wire.AppendStr(dst, name), depth); err != nil {
			return nil, err
		}
	}
	_, err := p.in.ReadToken() // the closing brace
	return setHeader(dst, start, wire.AppendMapHeader(make([]byte, 0, maxHeader), seen.count)), err
}

// nameSet holds the names of one object. It allocates nothing for a usual one.
type nameSet struct {
	count  int
	first  [16]string
	others map[string]bool
}

// add reports whether name is new.
func (s *nameSet) add(name string) bool {
	if slices.Contains(s.first[:min(s.count, len(s.first))], name) || s.others[name] {
		return false
	}
	switch {
	case s.count < len(s.first):
		s.first[s.count] = name
	case s.others == nil:
		s.others = map[string]bool{name: true}
	default:
		s.others[name] = true
	}
	s.count++
	return true
}
