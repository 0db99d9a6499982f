// Package yamltree parses a user's YAML file in linear time and memory. Its errors name a line, and quote no value,
// because the file may hold secrets.
package yamltree

import (
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
	"go.yaml.in/yaml/v4/plugin/loaderlimits"
)

const (
	maxDepth = 32
	maxKey   = 1024 // bytes
	// maxTagDirectives bounds the library's time, which is quadratic in the number of %TAG directives.
	maxTagDirectives = 100
	// maxCommas bounds the library's memory, which is over 1 KB for each element in brackets.
	maxCommas = 100_000
	// maxExpanded limits the nodes plus the bytes of their values, with each alias replaced. A file of 1 MiB exceeds it
	// only through aliases.
	maxExpanded = 4 << 20
)

var errTooDeep = errors.New("a value is nested too deeply")

// Parse returns the value of the only document in text, or nil if there is none. All keys in the tree are unique scalars,
// and a walk that follows its aliases is bounded.
func Parse(text string) (root *yaml.Node, err error) {
	defer func() {
		if recover() != nil { // A reload must not crash the node.
			root, err = nil, errors.New("it is not valid YAML")
		}
	}()
	if line := lineOfExcess(text, "%TAG", maxTagDirectives); line > 0 {
		return nil, fmt.Errorf("line %d: want at most %d %%TAG directives", line, maxTagDirectives)
	}
	if line := lineOfExcess(text, ",", maxCommas); line > 0 {
		return nil, fmt.Errorf("line %d: want at most %d commas; write a long list with one item per line", line, maxCommas)
	}
	loader, err := yaml.NewLoader(strings.NewReader(text), yaml.WithPlugin(loaderlimits.New(loaderlimits.DepthFunc(checkDepth))))
	if err != nil {
		return nil, err
	}
	for {
		var document yaml.Node
		if err := loader.Load(&document); errors.Is(err, io.EOF) {
			return root, nil
		} else if err != nil {
			return nil, syntaxError(err, text)
		}
		value := document.Content[0]
		if IsNull(value) && value.Value == "" { // as after a final "---"
			continue
		}
		if root != nil {
			return nil, fmt.Errorf("line %d: want only one document", value.Line)
		}
		root = value
		if err := new(checker).check(root, 0); err != nil {
			return nil, err
		}
	}
}

// lineOfExcess returns the line of the first occurrence of token beyond limit, or 0.
func lineOfExcess(text, token string, limit int) int {
	parts := strings.SplitN(text, token, limit+2)
	if len(parts) <= limit+1 {
		return 0
	}
	return 1 + strings.Count(text, "\n") - strings.Count(parts[len(parts)-1], "\n")
}

// IsNull reports whether n is null, ~ or left empty.
func IsNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" }

func checkDepth(depth int, _ *yaml.DepthContext) error {
	if depth > maxDepth {
		return errTooDeep
	}
	return nil
}

// syntaxError rewords an error of the library, and adds the likely cause.
func syntaxError(err error, text string) error {
	e, ok := errors.AsType[*yaml.LoadError](err)
	if !ok {
		return errors.New("it is not valid YAML")
	}
	line := e.Mark.Line
	switch {
	case line == 0: // An invalid character has only an offset.
		line = 1 + strings.Count(text[:min(e.Mark.Index, len(text))], "\n")
	case e.Stage == yaml.ScannerStage && e.ContextMark.Line > 0: // the start of the token, such as an unclosed quote
		line = e.ContextMark.Line
	}
	// A no-break space after "key:" makes the key plain text, so the library fails only in the next line.
	for _, suspect := range []int{line, line - 1} {
		if space := OddSpace(lineOf(text, suspect)); space != "" {
			return fmt.Errorf("line %d: %s; replace it with a plain space", suspect, space)
		}
	}
	message := e.Message
	if strings.HasPrefix(message, "unknown anchor") { // The rest of the message quotes a value, which may be a secret.
		message = "unknown anchor"
	}
	switch source := strings.TrimLeft(lineOf(text, line), " "); {
	case strings.HasPrefix(source, "\t"):
		message += " (indent with spaces, not tabs)"
	case strings.ContainsAny(source, "@*"):
		message += " (put values that start with @ or * in quotes)"
	}
	return fmt.Errorf("line %d: %s", line, message)
}

func lineOf(text string, number int) string {
	for line := range strings.Lines(text) {
		if number--; number == 0 {
			return line
		}
	}
	return ""
}

// OddSpace describes the first character of text that looks like a space, or like nothing, but is text to YAML.
// It returns "" if there is none. Such characters come from web pages and word processors.
func OddSpace(text string) string {
	i := strings.IndexAny(text, "\u00a0\u202f\u200b\ufeff")
	if i < 0 {
		return ""
	}
	r, _ := utf8.DecodeRuneInString(text[i:])
	if r == '\u200b' || r == '\ufeff' {
		return fmt.Sprintf("it has a zero-width space (%U)", r)
	}
	return fmt.Sprintf("it has a no-break space (%U)", r)
}

// checker enforces what Parse promises about a tree.
type checker struct{ expanded int }

func (c *checker) check(n *yaml.Node, depth int) error {
	if c.expanded += 1 + len(n.Value); c.expanded > maxExpanded {
		return fmt.Errorf("line %d: its aliases make the file too large", n.Line)
	}
	if depth > maxDepth { // also ends a cycle of aliases
		return fmt.Errorf("line %d: %w", n.Line, errTooDeep)
	}
	if n.Kind == yaml.AliasNode {
		return c.check(n.Alias, depth+1)
	}
	if n.Kind == yaml.MappingNode {
		if err := checkKeys(n); err != nil {
			return err
		}
	}
	for _, child := range n.Content {
		if err := c.check(child, depth+1); err != nil {
			return err
		}
	}
	return nil
}

// checkKeys replaces the library's check for duplicates, which takes quadratic time.
func checkKeys(mapping *yaml.Node) error {
	lines := map[string]int{}
	for key := range Entries(mapping) {
		if key.Kind != yaml.ScalarNode || len(key.Value) > maxKey {
			return fmt.Errorf("line %d: want a name of at most %d bytes before the colon (put values that start with { or [ in quotes)", key.Line, maxKey)
		}
		if line, isRepeated := lines[key.Value]; isRepeated {
			return fmt.Errorf("line %d: mapping key %.64q is already in line %d", key.Line, key.Value, line)
		}
		lines[key.Value] = key.Line
	}
	return nil
}

// Entries yields the keys and values of a mapping.
func Entries(mapping *yaml.Node) iter.Seq2[*yaml.Node, *yaml.Node] {
	return func(yield func(key, value *yaml.Node) bool) {
		for pair := range slices.Chunk(mapping.Content, 2) {
			if !yield(pair[0], pair[1]) {
				return
			}
		}
	}
}
