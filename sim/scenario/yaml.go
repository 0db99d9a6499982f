package scenario

import (
	"encoding"
	"errors"
	"fmt"
	"io"
	"reflect"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/meshnode/meshnode/internal/base/textfile"
	"github.com/meshnode/meshnode/internal/base/yamltree"
)

// readTree reads a file with one YAML document.
func readTree(r io.Reader) (*yaml.Node, error) {
	text, err := textfile.ReadAll(r, textfile.MaxSize)
	if err != nil {
		return nil, err
	}
	root, err := yamltree.Parse(string(text))
	if err == nil && root == nil {
		err = errors.New("it is empty")
	}
	return root, err
}

func encode(value any) ([]byte, error) {
	return yaml.Dump(value, yaml.WithIndent(2), yaml.WithCompactSeqIndent(false), yaml.WithLineWidth(-1), yaml.WithQuotePreference(yaml.QuoteDouble))
}

// decode fills a T from a tree. It uses the library only for scalars, because the library takes quadratic time for a mapping.
func decode[T any](root *yaml.Node) (*T, error) {
	value := new(T)
	return value, decodeValue(root, reflect.ValueOf(value).Elem())
}

func decodeValue(n *yaml.Node, into reflect.Value) error {
	n = resolveAlias(n)
	target := into.Addr().Interface()
	_, isNodes := target.(*Nodes)
	text, isText := target.(encoding.TextUnmarshaler)
	switch kind := into.Kind(); {
	case isAbsent(n):
		return nil
	case isNodes && n.Kind == yaml.ScalarNode:
		return decodeList([]*yaml.Node{n}, into)
	case kind == reflect.Slice && n.Kind == yaml.SequenceNode:
		return decodeList(n.Content, into)
	case kind == reflect.Slice:
		return errorAt(n, "want a list, such as [a, b]")
	case !isText && (kind == reflect.Struct || kind == reflect.Map):
		return decodeMapping(n, into)
	case n.Kind != yaml.ScalarNode:
		return errorAt(n, "want one value")
	case isText:
		if err := text.UnmarshalText([]byte(n.Value)); err != nil {
			return errorAt(n, "%w", err)
		}
	case kind == reflect.String:
		into.SetString(n.Value)
	case (&yaml.Node{Kind: yaml.ScalarNode, Value: n.Value}).Decode(target) != nil: // A number may have quotes.
		return errorAt(n, "%.64q is not a valid %s", n.Value, strings.TrimPrefix(into.Type().String(), "*"))
	}
	return nil
}

func decodeList(items []*yaml.Node, into reflect.Value) error {
	into.Set(reflect.MakeSlice(into.Type(), len(items), len(items)))
	for i, item := range items {
		if err := decodeValue(item, into.Index(i)); err != nil {
			return err
		}
	}
	return nil
}

// decodeMapping fills a struct, or a map with keys of the type string.
func decodeMapping(n *yaml.Node, into reflect.Value) error {
	if n.Kind != yaml.MappingNode {
		return errorAt(n, "want NAME: VALUE")
	}
	isMap := into.Kind() == reflect.Map
	if isMap {
		into.Set(reflect.MakeMap(into.Type()))
	}
	for _, e := range entriesOf(n) {
		var value reflect.Value
		if isMap {
			value = reflect.New(into.Type().Elem()).Elem()
		} else if value = fieldNamed(into, e.key.Value); !value.IsValid() {
			return errorAt(e.key, "unknown field %.64q", e.key.Value)
		}
		if err := decodeValue(e.value, value); err != nil {
			return err
		}
		if isMap {
			into.SetMapIndex(reflect.ValueOf(e.key.Value), value)
		}
	}
	return nil
}

// fieldNamed returns the field that has this name in its tag, or the zero Value.
func fieldNamed(of reflect.Value, name string) reflect.Value {
	for i := range of.NumField() {
		if tag, _, _ := strings.Cut(of.Type().Field(i).Tag.Get("yaml"), ","); tag == name && tag != "" {
			return of.Field(i)
		}
	}
	return reflect.Value{}
}

type entry struct{ key, value *yaml.Node }

// entriesOf returns the entries of a mapping, followed by those that it inherits through the merge key "<<".
func entriesOf(mapping *yaml.Node) (entries []entry) {
	seen := map[string]bool{}
	for pending := []*yaml.Node{mapping}; len(pending) > 0; pending = pending[1:] {
		for key, value := range yamltree.Entries(pending[0]) {
			if key.Value == "<<" && mappingsOf(value) != nil {
				pending = append(pending, mappingsOf(value)...)
			} else if !seen[key.Value] {
				seen[key.Value] = true
				entries = append(entries, entry{key, value})
			}
		}
	}
	return entries
}

// mappingsOf returns the mappings of a mapping or of a list of mappings, and nil for anything else.
func mappingsOf(n *yaml.Node) (all []*yaml.Node) {
	items := []*yaml.Node{n}
	if n.Kind == yaml.SequenceNode {
		items = n.Content
	}
	for _, item := range items {
		if item = resolveAlias(item); item.Kind != yaml.MappingNode {
			return nil
		}
		all = append(all, item)
	}
	return all
}

func resolveAlias(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// isAbsent reports whether n is null, or stands for a value that the file lacks.
func isAbsent(n *yaml.Node) bool { return n.IsZero() || yamltree.IsNull(n) }

// errorAt prefixes an error with the position of n. A node that an override has created has no position.
func errorAt(n *yaml.Node, format string, args ...any) error {
	err := fmt.Errorf(format, args...)
	if n.Line == 0 {
		return err
	}
	return fmt.Errorf("line %d, column %d: %w", n.Line, n.Column, err)
}
