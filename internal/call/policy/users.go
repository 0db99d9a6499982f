package policy

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// keyPattern requires a slash or the end after each claim. As a claim's value has no slash, a key
// determines the values that match it.
var keyPattern = regexp.MustCompile(`^([^{}*]|\{[^{}*]+\}/)*(\{[^{}*]+\}|\*)?$`)

func (r *Rule) validateForUsers() error {
	for _, method := range r.Methods {
		if strings.HasSuffix(method, "*") || strings.HasPrefix(method, "mesh.") {
			return fmt.Errorf("%q: name each of your methods that users may call; a wildcard would expose timer methods and listings", method)
		}
	}
	for _, pattern := range r.Keys {
		if !keyPattern.MatchString(pattern) {
			return fmt.Errorf("%q: want * only at the end, and / or the end after each {claim}, so that users' keys cannot overlap", pattern)
		}
	}
	return nil
}

// claims are those of one caller. decoded is nil until a rule needs more than sub.
type claims struct {
	sub, text string
	decoded   map[string]any
}

// values returns the elements of a claim that is an array, or else the claim, which is nil if it is missing.
func (c *claims) values(name string) []any {
	if c.decoded == nil {
		var decoded map[string]any
		in := json.NewDecoder(strings.NewReader(c.text))
		in.UseNumber()          // a float64 would confuse large ids
		_ = in.Decode(&decoded) // malformed claims match nothing
		c.decoded = decoded
	}
	if array, ok := c.decoded[name].([]any); ok {
		return array
	}
	return []any{c.decoded[name]}
}

func (c *claims) satisfy(wanted map[string]string) bool {
	for name, want := range wanted {
		if !slices.ContainsFunc(c.values(name), func(v any) bool {
			return v == want || v == json.Number(want) || v == true && want == "true" || v == false && want == "false"
		}) {
			return false
		}
	}
	return true
}

// matchKey compares each claim of a pattern with the text up to the key's next slash. It never
// substitutes a claim, so no value can change the pattern.
func (c *claims) matchKey(pattern, key string) bool {
	literal, rest, hasClaim := strings.Cut(pattern, "{")
	if !hasClaim {
		return match(pattern, key)
	}
	name, rest, _ := strings.Cut(rest, "}")
	key, ok := strings.CutPrefix(key, literal)
	value, _, _ := strings.Cut(key, "/")
	if !ok || value == "" || strings.Contains(value, "*") || strings.ContainsFunc(value, unicode.IsControl) {
		return false
	}
	return (name == "sub" && value == c.sub || name != "sub" && slices.Contains(c.values(name), any(value))) && c.matchKey(rest, key[len(value):])
}
