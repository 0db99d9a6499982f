package member

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Labels is an immutable, comparable set of pairs; see membership.Labels. The zero value is empty.
//
// Invariant: text has one valid line "name=value\n" for each pair, sorted by name.
type Labels struct{ text string }

// NewLabels checks the names and values, but not the size. The error wraps ErrBadMeta.
func NewLabels(pairs map[string]string) (Labels, error) {
	var text strings.Builder
	for _, name := range slices.Sorted(maps.Keys(pairs)) {
		value := pairs[name]
		if name == "" || strings.TrimLeftFunc(name, isNameRune) != "" {
			return Labels{}, fmt.Errorf("%w: the label name %.128q; want ASCII letters, digits and .-_/", ErrBadMeta, name)
		}
		if !utf8.ValidString(value) || strings.ContainsFunc(value, unicode.IsControl) {
			return Labels{}, fmt.Errorf("%w: label %.128s has the value %.128q; want printable UTF-8", ErrBadMeta, name, value)
		}
		text.WriteString(name + "=" + value + "\n")
	}
	return Labels{text.String()}, nil
}

func isNameRune(r rune) bool {
	return r <= unicode.MaxASCII && (unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune(".-_/", r))
}

func (l Labels) all(yield func(name, value string) bool) {
	for line := range strings.Lines(l.text) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
		if !yield(name, value) {
			return
		}
	}
}

// Get returns the value of a label, or "".
func (l Labels) Get(name string) string {
	for one, value := range l.all {
		if one == name {
			return value
		}
	}
	return ""
}

// Map returns the pairs in a new map.
func (l Labels) Map() map[string]string { return maps.Collect(l.all) }

// String returns a text such as "grpc=:9095,team=search".
func (l Labels) String() string {
	return strings.ReplaceAll(strings.TrimSuffix(l.text, "\n"), "\n", ",")
}

// MarshalJSON encodes the pairs as an object.
func (l Labels) MarshalJSON() ([]byte, error) { return json.Marshal(l.Map()) }

// UnmarshalJSON reads an object.
func (l *Labels) UnmarshalJSON(b []byte) (err error) {
	var pairs map[string]string
	if err = json.Unmarshal(b, &pairs); err == nil {
		*l, err = NewLabels(pairs)
	}
	return err
}

// MarshalBinary lets labels be part of a request or reply.
func (l Labels) MarshalBinary() ([]byte, error) { return []byte(l.text), nil }

// UnmarshalBinary reads the output of MarshalBinary. The error wraps ErrBadMeta.
func (l *Labels) UnmarshalBinary(b []byte) (err error) {
	*l, err = NewLabels(Labels{string(b)}.Map())
	return err
}
