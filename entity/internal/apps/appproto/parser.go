package appproto

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/meshnode/meshnode/internal/base/duration"
	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	"github.com/meshnode/meshnode/internal/codec/jsonscan"
)

// The limits of each array and object of the protocol.
const (
	maxElements = 1000
	maxMembers  = 32
)

// The initial capacities of an object, which suffice for the usual result of a handler.
const (
	usualMembers = 3
	usualKnown   = 9
)

// parser reads JSON strictly, and keeps the first error with the path of its member. After an
// error, its results are meaningless. encoding/json alone would ignore the case of names, and omit
// array indexes from its errors.
type parser struct{ err error }

func (p *parser) failAt(path, format string, args ...any) {
	if p.err == nil {
		p.err = Invalidf(cmp.Or(path, "the body"), format, args...)
	}
}

// rejectValue is failAt for a well-formed value that cannot be stored or sent.
func (p *parser) rejectValue(path, format string, args ...any) {
	if p.err == nil {
		p.err = BadValuef(path, format, args...)
	}
}

// decode unmarshals raw into v. want describes a valid value.
func (p *parser) decode(path string, raw []byte, v any, want string) {
	err := json.Unmarshal(raw, v)
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		p.failAt(path, "not JSON: %v (after byte %d)", err, syntax.Offset)
	} else if err != nil || isNull(raw) {
		p.failAt(path, "%.64s; want %s", raw, want)
	}
}

// pack converts a value to MessagePack.
func (p *parser) pack(path string, raw []byte) []byte {
	packed, err := jsonpack.FromJSON(raw)
	if err != nil {
		p.rejectValue(path, "%.200s", err)
	}
	return packed
}

func isNull(raw []byte) bool { return raw == nil || string(raw) == "null" }

// object is a JSON object that is being read.
//
// Invariant: members holds those that have not been read, and known the names that were asked for.
type object struct {
	*parser
	path    string // empty for the whole document
	members []member
	known   []string
}

type member struct {
	name  string
	value json.RawMessage
}

// object starts to read the JSON object raw, which is the member path of the document.
func (p *parser) object(path string, raw []byte) *object {
	o := &object{
		parser:  p,
		path:    path,
		members: make([]member, 0, usualMembers),
		known:   make([]string, 0, usualKnown),
	}
	if path == "" && !utf8.Valid(raw) {
		p.failAt(path, "not UTF-8")
	}
	err := jsonscan.Members(raw, func(name string, value []byte) error {
		if o.has(name) {
			o.fail(fmt.Sprintf("%.64s", name), "occurs twice")
		} else if len(o.members) < maxMembers {
			// Any more can be dropped: no object has this many, so finish reports one of these as unknown.
			o.members = append(o.members, member{name: name, value: value})
		}
		return nil
	})
	if err == jsonscan.ErrNotObject {
		p.decode(path, raw, new(struct{}), "an object")
	} else if err != nil {
		p.failAt(path, "not JSON: %v", err)
	}
	return o
}

func (o *object) pathOf(name string) string {
	if o.path == "" {
		return name
	}
	return o.path + "." + name
}

func (o *object) fail(name, format string, args ...any) { o.failAt(o.pathOf(name), format, args...) }

// peek returns a member, or nil if it is absent.
func (o *object) peek(name string) json.RawMessage {
	for _, m := range o.members {
		if m.name == name {
			return m.value
		}
	}
	return nil
}

func (o *object) has(name string) bool { return o.peek(name) != nil }

// take is peek, and marks the member as read.
func (o *object) take(name string) json.RawMessage {
	raw := o.peek(name)
	o.members = slices.DeleteFunc(o.members, func(m member) bool { return m.name == name })
	o.known = append(o.known, name)
	return raw
}

// optional is take for a member whose null means that it is absent.
func (o *object) optional(name string) json.RawMessage {
	if raw := o.take(name); !isNull(raw) {
		return raw
	}
	return nil
}

// finish fails if a member was not read.
func (o *object) finish() {
	if len(o.members) > 0 {
		o.fail(fmt.Sprintf("%.64s", o.members[0].name), "unknown member; there are %s", strings.Join(o.known, ", "))
	}
}

// value returns a member as MessagePack. An absent one is empty.
func (o *object) value(name string) []byte {
	if raw := o.take(name); raw != nil {
		return o.pack(o.pathOf(name), raw)
	}
	return []byte{}
}

// flag returns an optional boolean.
func (o *object) flag(name string) bool {
	raw := o.optional(name)
	if raw != nil && string(raw) != "true" && string(raw) != "false" {
		o.fail(name, "%.64s; want true or false", raw)
	}
	return string(raw) == "true"
}

// schema returns an optional JSON Schema.
func (o *object) schema(name string) json.RawMessage {
	raw := o.optional(name)
	if raw != nil && raw[0] != '{' {
		o.fail(name, "%.64s; want an object", raw)
	}
	return raw
}

// text returns a string, which is empty if the member is absent. A required one must not be empty.
func (o *object) text(name string, required bool) (text string) {
	if raw := o.optional(name); raw != nil {
		o.decode(o.pathOf(name), raw, &text, "a string")
	}
	if required && text == "" {
		o.fail(name, "missing or empty")
	}
	return text
}

// choice returns a member that is one of two strings, or the first of them if it is absent.
func (o *object) choice(name, first, second string) string {
	raw := o.optional(name)
	if raw == nil {
		return first
	}
	text := stringOrEmpty(raw)
	if text != first && text != second {
		o.fail(name, "%.64s; want %q or %q", raw, first, second)
	}
	return text
}

// stringOrEmpty returns the value of a JSON string, or "" for a value of another type.
func stringOrEmpty(raw []byte) (text string) {
	_ = json.Unmarshal(raw, &text)
	return text
}

// duration returns a member that is not negative, or 0 if it is absent.
func (o *object) duration(name string) time.Duration {
	raw := o.optional(name)
	if raw == nil {
		return 0
	}
	d, err := duration.Parse(stringOrEmpty(raw))
	if err != nil || d < 0 {
		o.fail(name, `%.64s; want a duration such as "500ms", "90s" or "7d"`, raw)
	}
	return d
}

// count returns an optional positive integer, or 0.
func (o *object) count(name string) (n int) {
	raw := o.optional(name)
	if raw == nil {
		return 0
	}
	err := json.Unmarshal(raw, &n)
	if err != nil || n < 1 {
		o.fail(name, "%.64s; want an integer from 1", raw)
	}
	return n
}

// version returns an optional version, or 0.
func (o *object) version(name string) uint32 {
	raw := o.optional(name)
	if raw == nil {
		return 0
	}
	n, err := strconv.ParseUint(string(raw), 10, 32)
	if err != nil || n == 0 {
		o.fail(name, "want an integer from 1 to %d", uint32(math.MaxUint32))
	}
	return uint32(n)
}

// elements iterates over the paths and values of an optional array.
func (o *object) elements(name string) iter.Seq2[string, json.RawMessage] {
	return func(yield func(string, json.RawMessage) bool) {
		raw := o.optional(name)
		if raw == nil {
			return
		}
		in := json.NewDecoder(bytes.NewReader(raw)) // raw is valid JSON
		if start, _ := in.Token(); start != json.Delim('[') {
			o.fail(name, "%.64s; want an array", raw)
		}
		for i := 0; o.err == nil && in.More(); i++ {
			if i == maxElements {
				o.rejectValue(o.pathOf(name), "want at most %d elements", maxElements)
				return
			}
			var element json.RawMessage
			_ = in.Decode(&element)
			path := fmt.Sprintf("%s[%d]", o.pathOf(name), i)
			if !yield(path, element) {
				return
			}
		}
	}
}

// objects iterates over an optional array of objects, and calls finish on each afterwards.
func (o *object) objects(name string) iter.Seq[*object] {
	return func(yield func(*object) bool) {
		for path, raw := range o.elements(name) {
			element := o.object(path, raw)
			if !yield(element) {
				return
			}
			element.finish()
		}
	}
}
