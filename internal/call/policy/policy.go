// Package policy restricts each caller with rpc.RoleCall to certain methods and key prefixes.
package policy

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/rpc"
)

// Policy is a list of rules. It denies every call that no rule allows. It is immutable once in use.
type Policy struct {
	Rules []Rule
}

// Rule allows each of its callers to call each of its methods. A caller or method that ends in "*"
// matches every name with that prefix.
type Rule struct {
	// Users makes the rule apply to callers with rpc.RoleUser, instead of those with rpc.RoleCall.
	Users   bool
	Callers []string
	Methods []string
	// KeyPrefixes restricts the rule to keyed calls with one of these prefixes. Nil: all calls.
	KeyPrefixes []string
	// Audit logs the calls that the rule allows.
	Audit bool
}

// Validate rejects a rule with an empty list, an empty pattern or a misplaced wildcard.
func (r *Rule) Validate() error {
	switch {
	case len(r.Callers) == 0 || len(r.Methods) == 0:
		return errors.New(`want callers and methods; "*" stands for all`)
	case r.KeyPrefixes != nil && len(r.KeyPrefixes) == 0, slices.Contains(r.KeyPrefixes, ""):
		return errors.New("an empty key prefix; to allow all keys, omit key-prefixes")
	}
	for _, pattern := range slices.Concat(r.Callers, r.Methods) {
		if pattern == "" || strings.Contains(strings.TrimSuffix(pattern, "*"), "*") {
			return fmt.Errorf("%q: want a name, or a prefix followed by *", pattern)
		}
	}
	for _, prefix := range r.KeyPrefixes {
		if strings.HasSuffix(prefix, "*") {
			return fmt.Errorf("%q: write a key prefix without *", prefix)
		}
	}
	return nil
}

// Match returns the index of the first rule that allows a call, or -1. key is empty for a call
// without a key, and is the prefix for a listing.
func (p *Policy) Match(caller rpc.Identity, method, key string) int {
	if p == nil {
		return -1
	}
	return slices.IndexFunc(p.Rules, func(r Rule) bool {
		return r.Users == (caller.Role == rpc.RoleUser) && (r.Callers == nil || matches(r.Callers, caller.Name)) && matches(r.Methods, method) &&
			(r.KeyPrefixes == nil || slices.ContainsFunc(r.KeyPrefixes, func(prefix string) bool { return strings.HasPrefix(key, prefix) }))
	})
}

func matches(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		prefix, wildcard := strings.CutSuffix(pattern, "*")
		return pattern == name || wildcard && strings.HasPrefix(name, prefix)
	})
}
