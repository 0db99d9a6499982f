package testgateway

import (
	"context"
	"net"
	"time"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/call/policy"
	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/rpc"
)

// Tokens returns one token for each role, named after it.
func Tokens() (tokens []gateway.Token) {
	for role := rpc.RoleRead; role <= rpc.RoleAdmin; role++ {
		tokens = append(tokens, gateway.Token{Name: role.String(), Role: role, Secret: SecretOf(role)})
	}
	return tokens
}

// SecretOf returns the secret of one of Tokens.
func SecretOf(role rpc.Role) string { return role.String() + "-0123456789abcdef" }

// BearerOf returns the header with one of Tokens.
func BearerOf(role rpc.Role) []string { return []string{"Authorization", "Bearer " + SecretOf(role)} }

// DevToken returns a user's token that a gateway with JWT.Dev accepts.
func DevToken(claims map[string]any) string { return Must(gateway.IssueDevToken(claims)) }

// PlanToken returns a token with the claim plan.
func PlanToken(sub, plan string, ttl time.Duration) string {
	return DevToken(map[string]any{"sub": sub, "plan": plan, "exp": time.Now().Add(ttl).Unix()})
}

// JWTOf returns a user's token.
func JWTOf(sub string) string { return DevToken(map[string]any{"sub": sub}) }

// SignedIn returns the header with a user's token, followed by more.
func SignedIn(sub string, more ...string) []string {
	return append([]string{"Authorization", "Bearer " + JWTOf(sub)}, more...)
}

// AllowUsers lets users call methods with their own keys.
func (l *Harness) AllowUsers(methods ...string) {
	for _, n := range l.Members {
		extension.Of(n).Policy.Set(&policy.Policy{Rules: []policy.Rule{{Users: true, Send: true, Methods: methods, Keys: []string{"{sub}", "{sub}/*"}}}})
	}
}

// ServeUsers calls AllowUsers, and returns the two listeners of a new gateway that accepts the tokens of DevToken.
func (l *Harness) ServeUsers(cfg gateway.Config, methods ...string) (private, public string) {
	l.AllowUsers(methods...)
	cfg.Access.JWT.Dev = true
	g := gateway.New(l.Members[0], cfg)
	return l.Serve(g), l.ServePublic(g)
}

// ServePublic serves a gateway's listener for users on a free port, and returns its URL.
func (l *Harness) ServePublic(g *gateway.Gateway) string {
	l.T.Helper()
	return l.ServeOn(func(ctx context.Context, at net.Listener) error { return g.ServePublic(ctx, at, nil) })
}
