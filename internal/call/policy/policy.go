// Package policy restricts each caller with rpc.RoleCall or rpc.RoleUser to certain methods and keys.
package policy

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/rpc"
)

// Policy is a list of rules. It denies every call that no rule allows, unless it exempts the caller.
// It is immutable once in use.
type Policy struct {
	Rules []Rule
}

// Rule is node.Rule, which documents the fields.
type Rule struct {
	Users   bool
	Callers []string
	Methods []string
	Keys    []string
	Claims  map[string]string
	Audit   bool
}

// Validate rejects a rule that is malformed, or that would allow more than it seems to.
func (r *Rule) Validate() error {
	switch allUsers := r.Users && r.Callers == nil; {
	case len(r.Callers) == 0 && !allUsers, len(r.Methods) == 0:
		return errors.New(`want callers and methods; "*" stands for all, and a rule for users may omit callers`)
	case r.Keys != nil && len(r.Keys) == 0, slices.Contains(r.Keys, ""):
		return errors.New("an empty key prefix or pattern; to allow all keys, omit the list")
	case r.Claims != nil && !r.Users:
		return errors.New("only a rule for the role user can have claims")
	}
	for _, pattern := range slices.Concat(r.Callers, r.Methods) {
		if pattern == "" || strings.Contains(strings.TrimSuffix(pattern, "*"), "*") {
			return fmt.Errorf("%q: want a name, or a prefix followed by *", pattern)
		}
	}
	if r.Users {
		return r.validateForUsers()
	}
	return nil
}

// Exempts reports whether the caller is a member's app and all rules are for users. Admitting users takes
// a policy, which must not break the app's own messages and transactions. An empty policy exempts nobody.
func (p *Policy) Exempts(caller rpc.Identity) bool {
	return p != nil && caller.Role == rpc.RoleCall && strings.HasPrefix(caller.Name, dispatch.AppPrefix) &&
		len(p.Rules) > 0 && !slices.ContainsFunc(p.Rules, func(r Rule) bool { return !r.Users })
}

// Match returns the index of the first rule that allows a call, or -1. key is empty for a call
// without a key, and is the prefix for a listing or a find. p may be nil.
func (p *Policy) Match(caller rpc.Identity, method, key string) int {
	if p == nil {
		return -1
	}
	claims := claims{sub: caller.Name, text: caller.Claims}
	for i := range p.Rules {
		r := &p.Rules[i]
		if r.Users == (caller.Role == rpc.RoleUser) && (r.Callers == nil || matches(r.Callers, caller.Name)) && matches(r.Methods, method) &&
			r.allowsKey(&claims, method, key) && claims.satisfy(r.Claims) {
			return i
		}
	}
	return -1
}

func (r *Rule) allowsKey(c *claims, method, key string) bool {
	isPrefix := strings.HasSuffix(method, ".ListStates") || strings.HasSuffix(method, ".FindStates")
	return r.Keys == nil || slices.ContainsFunc(r.Keys, func(pattern string) bool {
		switch {
		case isPrefix && !strings.HasSuffix(pattern, "*"): // the prefix "alice" also selects "alice2"
			return false
		case r.Users:
			return c.matchKey(pattern, key)
		}
		return match(pattern, key)
	})
}

func matches(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool { return match(pattern, name) })
}

func match(pattern, name string) bool {
	prefix, wildcard := strings.CutSuffix(pattern, "*")
	return pattern == name || wildcard && strings.HasPrefix(name, prefix)
}
