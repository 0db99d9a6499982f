package jsonpack

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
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
	packed, err := parser{in, exact}.value(nil, 0)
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
	token, err := p.in.ReadToken()
	if err != nil {
		return nil, err
	}
	switch token.Kind() {
	case 'n':
		return wire.AppendNil(dst), nil
	case 't', 'f':
		return wire.AppendBool(dst, token.Bool()), nil
	case '"':
		return wire.AppendStr(dst, token.String()), nil
	case '0':
		return appendNumber(dst, token.String())
	}
	// In the exact form, the innermost level may be a tagged scalar or an empty container.
	if depth > wire.MaxBodyDepth || depth == wire.MaxBodyDepth && !p.exact {
		return nil, fmt.Errorf("it nests deeper than %d levels", wire.MaxBodyDepth)
	}
	if token.Kind() == '{' {
		return p.object(dst, depth+1)
	}
	elems, count, err := p.elements(depth + 1)
	return append(wire.AppendArrayHeader(dst, count), elems...), err
}

// appendNumber appends an integer as an integer and anything else as a float.
func appendNumber(dst []byte, text string) ([]byte, error) {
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

// elements returns those after an opening bracket, and their number, which msgpack puts in front.
func (p parser) elements(depth int) (elems []byte, count int, err error) {
	elems = make([]byte, 0, 64)
	for ; p.in.PeekKind() != ']'; count++ {
		if elems, err = p.value(elems, depth); err != nil {
			return nil, 0, err
		}
	}
	_, err = p.in.ReadToken() // the closing bracket
	return elems, count, err
}

func (p parser) object(dst []byte, depth int) ([]byte, error) {
	pairs := make([]byte, 0, 64)
	seen := make(map[string]struct{})
	for p.in.PeekKind() != '}' {
		token, err := p.in.ReadToken()
		if err != nil {
			return nil, err
		}
		name := token.String()
		if p.exact && strings.HasPrefix(name, "$") {
			if len(seen) > 0 {
				return nil, errNotAlone(name)
			}
			return p.tagged(dst, name, depth)
		}
		if _, twice := seen[name]; twice {
			return nil, fmt.Errorf("the name %.64q comes twice in one object", name)
		}
		seen[name] = struct{}{}
		if pairs, err = p.value(wire.AppendStr(pairs, name), depth); err != nil {
			return nil, err
		}
	}
	_, err := p.in.ReadToken() // the closing brace
	return append(wire.AppendMapHeader(dst, len(seen)), pairs...), err
}
