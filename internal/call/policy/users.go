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

func (r *Rule) errNoKeys() error {
	role, example := "user", `keys: ["{sub}"] allows each user their own key`
	if r.Anonymous {
		role, example = "anonymous", `keys: ["public/*"] allows those with that prefix`
	}
	return fmt.Errorf(`a rule for the role %s needs keys; %s, and keys: ["*"] allows all, such as for a kind with Authorize`, role, example)
}

func (r *Rule) validateForUsers() error {
	for _, method := range r.Methods {
		if strings.HasSuffix(method, "*") || strings.HasPrefix(method, "mesh.") {
			return fmt.Errorf("%q: name each of your methods that users may call; a wildcard would expose timer methods and listings", method)
		}
	}
	for _, pattern := range slices.Concat(r.Keys, r.Participants) {
		if r.Anonymous && strings.Contains(pattern, "{") {
			return fmt.Errorf("%q: an anonymous caller has no claims", pattern)
		}
		if !keyPattern.MatchString(pattern) {
			return fmt.Errorf("%q: want * only at the end, and / or the end after each {claim}, so that users' keys cannot overlap", pattern)
		}
	}
	return nil
}

// FurtherIssuerClaim is true for the users of any issuer but the first. Their claims, except sub, count only in a rule that
// requires the claim iss. Otherwise that issuer could name the organizations and roles of the first.
const FurtherIssuerClaim = "mesh_further_issuer"

// claims are those of one caller. decoded is nil until a rule needs more than sub.
type claims struct {
	sub, text string
	decoded   map[string]any
	// checksIssuer means that the current rule requires the claim iss.
	checksIssuer bool
}

// values returns the elements of a claim that is an array, or else the claim, which is nil if it is missing. A scope
// also has each of its words.
func (c *claims) values(name string) []any {
	if c.decoded == nil {
		var decoded map[string]any
		in := json.NewDecoder(strings.NewReader(c.text))
		in.UseNumber()          // a float64 would confuse large ids
		_ = in.Decode(&decoded) // malformed claims match nothing
		c.decoded = decoded
	}
	if c.decoded[FurtherIssuerClaim] == true && !c.checksIssuer {
		return nil
	}
	value := lookUp(c.decoded, name)
	if array, ok := value.([]any); ok {
		return array
	}
	values := []any{value}
	if words, ok := value.(string); ok && (name == "scope" || name == "scp") { // RFC 8693, section 4.2
		for word := range strings.SplitSeq(words, " ") {
			if word != "" {
				values = append(values, word)
			}
		}
	}
	return values
}

// lookUp returns the member with a name, or else the one at that path, as in "app_metadata.org". Names may have dots
// themselves, as in "https://example.com/app.org", so it takes the longest name that exists.
func lookUp(object map[string]any, path string) any {
	if value, ok := object[path]; ok {
		return value
	}
	for end := strings.LastIndex(path, "."); end > 0; end = strings.LastIndex(path[:end], ".") {
		if inner, ok := object[path[:end]].(map[string]any); ok {
			return lookUp(inner, path[end+1:])
		}
	}
	return nil
}

// has reports whether a claim is, or contains, a string or a number with this text.
func (c *claims) has(name, text string) bool {
	if name == "sub" {
		return text == c.sub
	}
	return slices.ContainsFunc(c.values(name), func(v any) bool { return v == text || v == json.Number(text) })
}

func (c *claims) satisfy(wanted map[string]string) bool {
	for name, want := range wanted {
		isTrue := strings.EqualFold(want, "true") // YAML also has True and TRUE
		isFlag := isTrue || strings.EqualFold(want, "false")
		if !c.has(name, want) && (!isFlag || !slices.Contains(c.values(name), any(isTrue))) {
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
	return c.has(name, value) && c.matchKey(rest, key[len(value):])
}
