package policy

import (
	"slices"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/rpc"
)

func allows(t *testing.T, r Rule, sub, claims, method, key string) bool {
	t.Helper()
	r.Users, r.Methods = true, []string{method}
	if err := r.Validate(); err != nil {
		t.Fatal(err)
	}
	return (&Policy{[]Rule{r}}).Match(rpc.Identity{Name: sub, Role: rpc.RoleUser, Claims: claims}, Use{Method: method, Key: key}) == 0
}

func TestClaimsInKeys(t *testing.T) {
	keys := []string{"", "/", "/x", "al", "al2", "al/", "al/x", "al/x/y", "bo/x", "bo/al", "u-al", "*", "*/x", "1/x", "true/x", "null/x", "a\n/x", "{org}/x"}
	for _, c := range []struct {
		pattern, sub, claims string
		want                 []string
	}{
		{"{sub}", "al", "", []string{"al"}},
		{"u-{sub}", "al", "", []string{"u-al"}},
		{"{sub}/*", "al", "", []string{"al/", "al/x", "al/x/y"}},
		{"{org}/{sub}", "al", `{"org":"bo"}`, []string{"bo/al"}},
		{"{https://example.com/org}/x", "al", `{"https://example.com/org":"bo"}`, []string{"bo/x"}},
		{"{org}/x", "al", `{"org":[{},[],1,"","*","al","bo"]}`, []string{"al/x", "bo/x", "1/x"}},
		{"{sub}", "", "", nil},
		{"{sub}", "*", "", nil},
		{"{sub}", "al*", "", nil},
		{"{sub}", "al/x", "", nil},
		{"{sub}/*", "al/x", "", nil},
		{"{org}/*", "al", `{}`, nil},
		{"{org}/*", "al", `{"org":"bo"`, nil},
		{"{org}/*", "al", `{"ORG":"bo"}`, nil},
		{"{org}/*", "al", `{"org":""}`, nil},
		{"{org}/*", "al", `{"org":null}`, nil},
		{"{org}/*", "al", `{"org":1}`, []string{"1/x"}},
		{"{org}/*", "al", `{"org":true}`, nil},
		{"{org}/*", "al", `{"org":{"bo":"bo"}}`, nil},
		{"{org}/*", "al", `{"org":"a\n"}`, nil},
		{"{org}/*", "al", `{"org":"{sub}"}`, nil},
	} {
		for _, key := range keys {
			if got := allows(t, Rule{Keys: []string{c.pattern}}, c.sub, c.claims, "doc.Edit", key); got != slices.Contains(c.want, key) {
				t.Errorf("%s for %q with %s allows %q: %v", c.pattern, c.sub, c.claims, key, got)
			}
		}
	}
}

func TestListingsNeedAPrefixPattern(t *testing.T) {
	p := Policy{Rules: []Rule{{Users: true, Methods: []string{"doc.List"}, Keys: []string{"{sub}", "lobby", "{sub}/*"}}}}
	for prefix, want := range map[string]bool{"": false, "al": false, "lobby": false, "al/": true, "al/x": true} {
		rule := p.Match(rpc.Identity{Name: "al", Role: rpc.RoleUser}, Use{Method: "doc.List", Key: prefix, Prefix: true})
		if allowed := rule >= 0; allowed != want {
			t.Errorf("the prefix %q: want allowed: %v", prefix, want)
		}
	}
}

func TestRequiredClaims(t *testing.T) {
	rule := Rule{Keys: []string{"*"}, Claims: map[string]string{"ok": "true", "id": "9007199254740993"}}
	for claims, want := range map[string]bool{
		`{"ok":true,"id":9007199254740993}`:          true,
		`{"ok":"true","id":[{},"9007199254740993"]}`: true,
		`{"ok":true,"id":9007199254740992}`:          false,
		`{"ok":false,"id":9007199254740993}`:         false,
		`{"ok":true,"id":"*"}`:                       false,
		`{"ok":true}`:                                false,
	} {
		if allows(t, rule, "al", claims, "doc.Edit", "k") != want {
			t.Errorf("%s: want allowed: %v", claims, want)
		}
	}
}

func TestRuleAppliesToOneRole(t *testing.T) {
	for users, other := range map[bool]rpc.Role{true: rpc.RoleCall, false: rpc.RoleUser} {
		p := Policy{[]Rule{{Users: users, Callers: []string{"*"}, Methods: []string{"doc.Edit"}}}}
		if p.Match(rpc.Identity{Name: "app@a", Role: other}, Use{Method: "doc.Edit", Key: "k"}) >= 0 {
			t.Errorf("%+v matches the role %s", p, other)
		}
	}
}

func TestRulesForOthersDoNotLimitApps(t *testing.T) {
	users, shop := Rule{Users: true, Methods: []string{"doc.Edit"}, Keys: []string{"*"}}, Rule{Callers: []string{"shop"}, Methods: []string{"doc.Edit"}}
	app := rpc.Identity{Name: "app@a", Role: rpc.RoleCall}
	for _, c := range []struct {
		rules  []Rule
		caller rpc.Identity
		want   bool
	}{
		{[]Rule{users}, app, true},
		{[]Rule{users}, rpc.Identity{Name: "app@a", Role: rpc.RoleUser}, false},
		{[]Rule{users}, rpc.Identity{Name: "shop", Role: rpc.RoleCall}, false},
		{[]Rule{users, shop}, app, true},
		{nil, app, true},
	} {
		var e Enforcer
		e.Set(&Policy{c.rules})
		if e.Allows(c.caller, "doc.Purge", "k") != c.want {
			t.Errorf("%s under %+v: want allowed: %v", c.caller, c.rules, c.want)
		}
	}
}

func TestUnsafeRulesAreInvalid(t *testing.T) {
	edit := []string{"doc.Edit"}
	rules := []Rule{{Methods: edit}, {Users: true, Callers: []string{}, Methods: edit, Keys: edit}, {Callers: edit, Methods: edit, Claims: map[string]string{"a": "b"}}}
	for _, method := range []string{"*", "doc.*", "mesh.queue.Add"} {
		rules = append(rules, Rule{Users: true, Methods: []string{method}, Keys: edit})
	}
	for _, key := range []string{"", "{sub}*", "{a}{b}", "{org}-*", "{org}-{sub}", "*/{sub}", "{}", "{sub", "sub}", "{{sub}}"} {
		rules = append(rules, Rule{Users: true, Methods: edit, Keys: []string{key}})
	}
	for _, r := range rules {
		if r.Validate() == nil {
			t.Errorf("%+v is valid", r)
		}
	}
}

func TestOnlyARuleThatNamesAppsLimitsThem(t *testing.T) {
	app := rpc.Identity{Name: "app@n2", Role: rpc.RoleCall}
	for callers, exempt := range map[string]bool{"billing": true, "*": true, "app@*": false} {
		p := &Policy{[]Rule{{Callers: []string{callers}, Methods: []string{"doc.Get"}}}}
		if p.Exempts(app) != exempt || p.Exempts(rpc.Identity{Name: "app@example.com", Role: rpc.RoleCall, Verified: true}) {
			t.Errorf("a rule for %s exempts the wrong callers", callers)
		}
	}
}

func TestParticipantsDefaultToKeys(t *testing.T) {
	ann := rpc.Identity{Name: "ann", Role: rpc.RoleUser}
	for _, c := range []struct {
		participants []string
		key          string
		allowed      bool
	}{{nil, "ann/b", true}, {nil, "bob/b", false}, {[]string{"*"}, "bob/b", true}, {[]string{}, "ann/b", false}} {
		p := &Policy{[]Rule{{Users: true, Methods: []string{"a.Pay"}, Keys: []string{"{sub}/*"}, Participants: c.participants}}}
		if allowed := p.Match(ann, Use{Method: "a.Pay", Key: "ann/a", Participants: []string{c.key}}) == 0; allowed != c.allowed {
			t.Errorf("%+v: allowed is %v", c, allowed)
		}
	}
}

func TestRulesForUsersNeedKeys(t *testing.T) {
	alice := rpc.Identity{Name: "alice", Role: rpc.RoleUser}
	for _, rule := range []Rule{{Users: true}, {Anonymous: true}, {Users: true, Callers: []string{"*"}}, {Users: true, Participants: []string{"*"}}} {
		rule.Methods = []string{"cart.Get"}
		allows := func(use Use) bool {
			use.Method = "cart.Get"
			return (&Policy{[]Rule{rule}}).Match(alice, use) == 0
		}
		for _, rule.Keys = range [][]string{nil, {}} {
			if err := rule.Validate(); err == nil || !strings.Contains(err.Error(), `keys: ["*"]`) {
				t.Errorf("%+v: got %v; want an error that shows how to allow all keys", rule, err)
			}
			if allows(Use{Key: "bob"}) {
				t.Errorf("%+v allows a key", rule)
			}
		}

		rule.Keys = []string{"*"}
		if err := rule.Validate(); err != nil {
			t.Errorf("%+v: %v", rule, err)
		}
		for _, use := range []Use{{Key: "bob"}, {}, {Prefix: true}, {Key: "a/b", Participants: []string{"bob"}}} {
			if !allows(use) {
				t.Errorf("%+v denies %+v", rule, use)
			}
		}
	}
}

func TestRuleForAllBackendsNeedsNoKeysAndAllowsNoUser(t *testing.T) {
	p := &Policy{[]Rule{{Callers: []string{"*"}, Methods: []string{"*"}}}}
	if err := p.Rules[0].Validate(); err != nil {
		t.Fatal(err)
	}
	for caller, want := range map[rpc.Identity]bool{
		{Name: "alice", Role: rpc.RoleCall}:       true,
		{Name: "alice", Role: rpc.RoleUser}:       false,
		{Name: rpc.Anonymous, Role: rpc.RoleUser}: false,
	} {
		if allowed := p.Match(caller, Use{Method: "cart.Get", Key: "bob"}) == 0; allowed != want {
			t.Errorf("%s: allowed is %v", caller, allowed)
		}
	}
}
