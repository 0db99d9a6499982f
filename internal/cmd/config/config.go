// Package config parses the daemon's configuration file and its access policy. Both are strict YAML.
// Errors give a line number instead of an excerpt, because the file may hold secrets.
package config

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/lexer"
	"github.com/goccy/go-yaml/parser"
	"github.com/goccy/go-yaml/token"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/meshnode/meshnode/internal/call/policy"
	"github.com/meshnode/meshnode/internal/cmd/cli"
)

// Setting is one entry of a mapping.
type Setting struct {
	Name   string
	Line   int
	Values []string // as written, so 1.10 stays "1.10"; exactly one unless IsList is set
	IsList bool
}

func (s *Setting) Errorf(format string, args ...any) error {
	name, _, _ := strings.Cut(s.Name, ":") // without a space, the value becomes part of the name
	return fmt.Errorf("line %d: %.64s: %w", s.Line, name, fmt.Errorf(format, args...))
}

// Apply sets flag to the values of s.
func (s *Setting) Apply(flag *pflag.Flag) error {
	if cli.IsRefused(flag) {
		return s.Errorf("this setting %w", cli.ErrNeedsFullBuild)
	}
	if _, repeatable := flag.Value.(cobra.SliceValue); s.IsList && !repeatable {
		return s.Errorf("want one value, not a list")
	}
	for _, value := range s.Values {
		if strings.TrimSpace(value) == "" { // for example, a secret failed to expand
			return s.Errorf("it is empty; give it a value, or leave it out")
		}
		if err := flag.Value.Set(value); err != nil && flag.Value.Type() == "bool" {
			return s.Errorf("want true or false")
		} else if err != nil {
			return s.Errorf("%w", err)
		}
	}
	return nil
}

// maxSize is the maximum file size, in bytes.
const maxSize = 1 << 20

func parseDocument(text string) (body ast.Node, err error) {
	if len(text) > maxSize {
		return nil, fmt.Errorf("it has more than %d bytes", maxSize)
	}
	defer func() {
		if recover() != nil { // a reload must not crash the node
			err = errors.New("it is not valid YAML")
		}
	}()
	tokens := lexer.Tokenize(strings.TrimPrefix(text, "\ufeff")) // some Windows editors write a byte order mark
	if err := checkTokens(tokens); err != nil {
		return nil, err
	}
	file, err := parser.Parse(tokens, 0)
	if e, ok := errors.AsType[yaml.Error](err); ok {
		message, _, _ := strings.Cut(e.GetMessage(), `: "`) // the rest quotes a value
		if strings.ContainsAny(text, "@*") {
			message += " (put values that start with @ or * in quotes)"
		}
		return nil, fmt.Errorf("line %d: %s", e.GetToken().Position.Line, message)
	} else if err != nil {
		return nil, err
	}
	for _, doc := range file.Docs {
		if body != nil && doc.Body != nil {
			return nil, fmt.Errorf("line %d: want only one document", lineOf(doc.Body))
		} else if doc.Body != nil {
			body = doc.Body
		}
	}
	return body, nil
}

// maxDepth limits the nesting of brackets, because the parser's memory grows with its square.
const maxDepth = 16

// checkTokens rejects input that the parser mishandles.
func checkTokens(tokens token.Tokens) error {
	depth := 0
	previous := token.UnknownType
	for _, t := range tokens {
		switch t.Type {
		case token.CommentType:
			continue
		case token.SequenceStartType, token.MappingStartType:
			depth++
		case token.SequenceEndType, token.MappingEndType:
			depth--
		case token.DocumentHeaderType:
			if previous == t.Type { // the parser would ignore the rest of the file
				return fmt.Errorf("line %d: want only one document", t.Position.Line)
			}
		}
		if depth > maxDepth || t.Type == token.SequenceEntryType && previous == t.Type {
			return fmt.Errorf("line %d: a value is empty or nested too deeply", t.Position.Line)
		}
		previous = t.Type
	}
	return nil
}

func lineOf(n ast.Node) int { return n.GetToken().Position.Line }

func settingsOf(n ast.Node) (all []Setting, err error) {
	mapping, ok := n.(*ast.MappingNode)
	if !ok {
		return nil, fmt.Errorf("line %d: want NAME: VALUE", lineOf(n))
	}
	for _, entry := range mapping.Values {
		s := Setting{Name: entry.Key.GetToken().Value, Line: lineOf(entry.Key)}
		items := []ast.Node{entry.Value}
		if list, ok := entry.Value.(*ast.SequenceNode); ok {
			items = list.Values
			s.IsList = true
			s.Values = []string{}
		}
		for _, item := range items {
			switch item := item.(type) {
			case *ast.StringNode, *ast.IntegerNode, *ast.FloatNode, *ast.BoolNode:
				s.Values = append(s.Values, item.GetToken().Value)
			case *ast.LiteralNode:
				s.Values = append(s.Values, item.Value.Value)
			case *ast.MappingNode:
				return nil, s.Errorf("want a value or a list of values (put values that start with { in quotes)")
			default:
				return nil, s.Errorf("want a value or a list of values")
			}
		}
		all = append(all, s)
	}
	return all, nil
}

// ParsePolicy parses an access policy. An empty file is an error, because it may be truncated.
func ParsePolicy(text string) (*policy.Policy, error) {
	body, err := parseDocument(text)
	if err != nil {
		return nil, err
	}
	mapping, ok := body.(*ast.MappingNode)
	if !ok || len(mapping.Values) == 0 {
		return nil, errors.New(`want "rules:" and a list of rules; "rules: []" denies everything`)
	}
	p := new(policy.Policy)
	for _, entry := range mapping.Values {
		list, ok := entry.Value.(*ast.SequenceNode)
		if !ok || entry.Key.GetToken().Value != "rules" {
			return nil, fmt.Errorf(`line %d: want only "rules:" and a list of rules`, lineOf(entry.Key))
		}
		for _, item := range list.Values {
			rule, err := ruleOf(item)
			if err != nil {
				return nil, err
			}
			p.Rules = append(p.Rules, rule)
		}
	}
	return p, nil
}

func ruleOf(n ast.Node) (rule policy.Rule, err error) {
	if rule.Claims, err = cutClaims(n); err != nil {
		return rule, err
	}
	replaceNullKeys(n)
	settings, err := settingsOf(n)
	if err != nil {
		return rule, err
	}
	for _, s := range settings {
		switch s.Name {
		case "role":
			if s.IsList || !slices.Contains([]string{"call", "user", "anonymous"}, s.Values[0]) {
				return rule, s.Errorf("want call, user or anonymous")
			}
			rule.Users = s.Values[0] == "user"
			rule.Anonymous = s.Values[0] == "anonymous"
		case "callers":
			rule.Callers = s.Values
		case "methods":
			rule.Methods = s.Values
		case "keys", "key-prefixes":
			if rule.Keys != nil {
				return rule, s.Errorf("want keys or key-prefixes, not both")
			} else if rule.Keys, err = keysOf(&s); err != nil {
				return rule, err
			}
		case "participants":
			rule.Participants = s.Values
		case "signals":
			rule.Signals = s.Values
		case "send":
			rule.Send, err = flagOf(&s)
		case "audit":
			rule.Audit, err = flagOf(&s)
		default:
			err = s.Errorf("unknown field; a rule has role, callers, methods, keys, participants, claims, send, signals and audit")
		}
		if err != nil {
			return rule, err
		}
	}
	if err := rule.Validate(); err != nil {
		return rule, fmt.Errorf("line %d: %w", lineOf(n), err)
	}
	return rule, nil
}

// replaceNullKeys makes a rule's "keys:" without a value an empty list, for which the error shows how to allow all keys.
func replaceNullKeys(rule ast.Node) {
	mapping, ok := rule.(*ast.MappingNode)
	if !ok {
		return
	}
	for _, entry := range mapping.Values {
		if entry.Key.GetToken().Value == "keys" && entry.Value.Type() == ast.NullType {
			entry.Value = ast.Sequence(entry.Value.GetToken(), true)
		}
	}
}

func flagOf(s *Setting) (bool, error) {
	if s.IsList || s.Values[0] != "true" && s.Values[0] != "false" {
		return false, s.Errorf("want true or false")
	}
	return s.Values[0] == "true", nil
}

// keysOf returns the patterns of keys, or of its older form key-prefixes.
func keysOf(s *Setting) ([]string, error) {
	if s.Name == "key-prefixes" {
		for i, prefix := range s.Values {
			if prefix == "" || strings.HasSuffix(prefix, "*") {
				return nil, s.Errorf("want prefixes that are not empty, without *")
			}
			s.Values[i] += "*"
		}
	}
	return s.Values, nil
}

// cutClaims removes a rule's claims, which unlike its other fields are a mapping, and returns them.
func cutClaims(n ast.Node) (map[string]string, error) {
	entry := cutEntry(n, "claims")
	if entry == nil {
		return nil, nil
	}
	settings, err := settingsOf(entry)
	claims := map[string]string{}
	for _, s := range settings {
		if s.IsList {
			return nil, s.Errorf("want one value; write a rule for each alternative")
		}
		claims[s.Name] = s.Values[0]
	}
	return claims, err
}
