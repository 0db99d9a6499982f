package pack

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"unsafe"
)

type tag struct {
	name      string
	aliases   []string // further names that are accepted when decoding
	tagged    bool     // the name comes from the tag
	omitEmpty bool
	omitZero  bool
	noInline  bool
	asArray   bool
}

// tag parses a field's tag: a name, then options, separated by commas. It ignores unknown options.
// skip reports whether the field is not encoded.
func (c *compiler) tag(f reflect.StructField) (t tag, skip bool, err error) {
	cfg := &c.types.cfg
	text := f.Tag.Get(cfg.Tag)
	if err := checkAgainstLibrary(cfg.Tag, text, f.Anonymous); err != nil {
		return tag{}, false, err
	}
	if text == "" && cfg.Fallback != "" {
		text = f.Tag.Get(cfg.Fallback)
	}
	if text == "-" {
		return tag{}, true, nil
	}
	name, options, err := cutName(text)
	if err != nil {
		return tag{}, false, err
	}
	t = tag{name: name, tagged: name != ""}
	if !t.tagged {
		t.name = f.Name
	}
	for _, option := range splitOptions(options) {
		switch option {
		case "omitempty":
			t.omitEmpty = true
		case "omitzero":
			t.omitZero = true
		case "noinline":
			t.noInline = true
		case "as_array", "asArray":
			t.asArray = true
		default:
			if alias, ok := strings.CutPrefix(option, "alias:"); ok {
				t.aliases = append(t.aliases, strings.Trim(strings.TrimSpace(alias), "'"))
			}
		}
	}
	return t, false, nil
}

// splitOptions splits at the commas that are not in single quotes.
func splitOptions(text string) (options []string) {
	start, quoted := 0, false
	for i, r := range text {
		switch {
		case r == '\'':
			quoted = !quoted
		case r == ',' && !quoted:
			options = append(options, strings.TrimSpace(text[start:i]))
			start = i + 1
		}
	}
	return append(options, strings.TrimSpace(text[start:]))
}

// checkAgainstLibrary refuses a tag that the msgpack library reads differently, because users expect the library's meaning.
// Adopting that meaning would rename the field in stored data, and older nodes would read zero.
func checkAgainstLibrary(key, text string, isEmbedded bool) error {
	name, options, hasOptions := strings.Cut(text, ",")
	if hasOptions {
		options = "," + options
	}
	trimmed := strings.TrimSpace(name)
	var meant string                   // the tag that the user probably wanted
	kept := "'" + name + "'" + options // the tag that keeps the stored name
	switch {
	case strings.HasPrefix(text, "'"):
		return nil
	case strings.HasPrefix(trimmed, "alias:"):
		meant = "," + trimmed + options
		kept += "," + trimmed
	case trimmed == "-" && text != "-" && text != "-,":
		meant = "-"
	case trimmed != name:
		meant = trimmed + options
	case isEmbedded && name != "" && slices.Contains(splitOptions(options), "inline"):
		meant = ",inline"
	default:
		return nil
	}
	return fmt.Errorf("the tag %[1]s:%[2]q would name this field %[3]q; write %[1]s:%[4]q, or %[1]s:%[5]q to keep data that has that name",
		key, text, name, meant, kept)
}

// cutName splits a tag into the name and the options. A name in single quotes may contain commas.
func cutName(text string) (name, options string, err error) {
	quoted, ok := strings.CutPrefix(text, "'")
	if !ok {
		name, options, _ = strings.Cut(text, ",")
		return name, options, nil
	}
	name, options, ok = strings.Cut(quoted, "'")
	if !ok || options != "" && options[0] != ',' {
		return "", "", fmt.Errorf("its tag has an unterminated quote: %s", text)
	}
	return name, strings.TrimPrefix(options, ","), nil
}

// structTag returns the tag of the struct's _msgpack field, whose options apply to the whole
// struct.
func (c *compiler) structTag(t reflect.Type) tag {
	f, ok := t.FieldByName("_" + c.types.cfg.Tag)
	if !ok {
		return tag{}
	}
	whole, _, _ := c.tag(f)
	return whole
}

// empty reports whether omitempty omits the value that p points to. It omits false, 0, nil, and
// lists, maps and strings without elements. Structs are never empty, nor is an interface that holds
// any value.
func (n *node) empty(p unsafe.Pointer) bool {
	switch n.op {
	case opBool, opInt8, opUint8:
		return *(*uint8)(p) == 0
	case opInt16, opUint16:
		return *(*uint16)(p) == 0
	case opInt32, opUint32:
		return *(*uint32)(p) == 0
	case opInt64, opUint64:
		return *(*uint64)(p) == 0
	case opFloat32:
		return *(*float32)(p) == 0
	case opFloat64:
		return *(*float64)(p) == 0
	case opString:
		return *(*string)(p) == ""
	case opBytes, opStrings, opSlice:
		return (*sliceHeader)(p).len == 0
	case opByteArray, opArray:
		return n.count == 0
	case opPointer, opAny, opInterface, opError: // the first word of an interface is its type
		return *(*unsafe.Pointer)(p) == nil
	case opStringMap, opMap:
		return reflect.NewAt(n.typ, p).Elem().Len() == 0
	case opCustom:
		return emptyKind(reflect.NewAt(n.typ, p).Elem())
	}
	return false
}

// emptyKind is empty for a type that encodes itself. Its kind decides.
func emptyKind(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Array, reflect.Map, reflect.Slice, reflect.String:
		return v.Len() == 0
	case reflect.Struct:
		return false
	}
	return v.IsZero() || v.CanFloat() && v.Float() == 0
}

type isZeroer interface{ IsZero() bool }

// zeroOf returns the predicate for omitzero: the type's IsZero method if it has one, and otherwise
// reflect's IsZero. userCode reports whether it is the method.
func zeroOf(t reflect.Type) (zero func(p unsafe.Pointer) bool, userCode bool) {
	zeroer := reflect.TypeFor[isZeroer]()
	value := func(p unsafe.Pointer) reflect.Value { return reflect.NewAt(t, p).Elem() }
	switch {
	case t.Implements(zeroer) && (t.Kind() == reflect.Pointer || t.Kind() == reflect.Interface):
		return func(p unsafe.Pointer) bool {
			v := value(p)
			return v.IsNil() || t.Kind() == reflect.Interface && v.Elem().Kind() == reflect.Pointer && v.Elem().IsNil() ||
				v.Interface().(isZeroer).IsZero()
		}, true
	case reflect.PointerTo(t).Implements(zeroer):
		return func(p unsafe.Pointer) bool { return reflect.NewAt(t, p).Interface().(isZeroer).IsZero() }, true
	}
	return func(p unsafe.Pointer) bool { return value(p).IsZero() }, false
}
