package node

import (
	"fmt"

	"github.com/meshnode/meshnode/internal/call/policy"
)

// Rule is a rule of the access policy. It allows each of its callers to call each of its methods.
// A caller, method or key that ends in "*" matches everything with that prefix.
type Rule struct {
	// Users makes the rule apply to callers with rpc.RoleUser, instead of those with rpc.RoleCall or rpc.RoleRead.
	// A caller with rpc.RoleRead cannot call what a rule allows, but sees the messages to those methods and keys.
	Users bool
	// Callers are names, as in rpc.Identity. For users, nil means all.
	Callers []string
	// Methods must not have wildcards in a rule for users.
	Methods []string
	// Keys restricts the rule to these keys, and "*" stands for all. A rule with Users or Anonymous must have keys. In any
	// other rule, nil means all. For users, a key can name claims, each followed by "/" or the end: "{sub}", "{org}/*",
	// "{app_metadata.org}/*".
	// Only a key with a wildcard allows a listing or a find.
	Keys []string
	// Claims restricts the rule to users whose claims equal these values, or are arrays that contain them.
	Claims map[string]string
	// Audit logs the calls that the rule allows.
	Audit bool

	// Anonymous replaces Users in a rule that also applies to callers without a token. It allows only the queries,
	// subscriptions, listings and finds of entities.
	Anonymous bool
	// Participants are patterns like Keys, for the other entities of a transaction. If it is nil, Keys applies to those too.
	Participants []string
	// Send lets users also store messages to the methods, except to queries.
	Send bool
	// Signals are the names that a workflow's method Signal may carry. If it is nil, users may send none, and others all.
	Signals []string
}

func (n *core) SetPolicy(rules ...Rule) error {
	p := new(policy.Policy)
	for i, rule := range rules {
		p.Rules = append(p.Rules, policy.Rule(rule))
		if err := p.Rules[i].Validate(); err != nil {
			return fmt.Errorf("node: rule %d of the access policy: %w", i+1, err)
		}
	}
	n.server.Policy.Set(p)
	return nil
}
