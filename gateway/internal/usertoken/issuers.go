package usertoken

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/internal/call/policy"
	"github.com/meshnode/meshnode/rpc"
)

// Issuers verifies the tokens of one or more identity providers.
//
// Invariant: no two issuers can give the same name to a user, and no real one can give rpc.Anonymous. For that, only the first
// may lack a prefix, and no prefix starts with another.
type Issuers []Issuer

// Issuer is an identity provider. Prefix precedes the names of its users.
type Issuer struct {
	*Verifier
	Prefix string
}

// Failing reports whether the latest load of any issuer's keys has failed.
func (all Issuers) Failing() bool {
	return slices.ContainsFunc(all, func(i Issuer) bool { return i.Verifier.Failing() })
}

// Verify returns the user of a valid token. Both its Subject and its claim sub have the issuer's prefix.
func (all Issuers) Verify(ctx context.Context, token string) (User, error) {
	issuer := all.choose(token)
	user, err := issuer.Verify(ctx, token)
	if err != nil {
		return User{}, err
	}

	user.Subject = issuer.Prefix + user.Subject
	ownsName := func(other Issuer) bool {
		return other != issuer && other.Prefix != "" && strings.HasPrefix(user.Subject, other.Prefix)
	}
	posesAsAnonymous := user.Subject == rpc.Anonymous && issuer.issuer != DevIssuer // Tests need such a token.
	if posesAsAnonymous || slices.ContainsFunc(all, ownsName) {
		return User{}, errors.New("the token's claim sub is reserved for another issuer, or for anonymous callers")
	}
	if issuer.Prefix != "" {
		// The claims are a valid object, so none of this fails.
		var claims map[string]json.RawMessage
		_ = json.Unmarshal([]byte(user.Claims), &claims)
		claims["sub"], _ = json.Marshal(user.Subject)
		if issuer != all[0] {
			claims[policy.FurtherIssuerClaim] = json.RawMessage("true")
		}
		text, _ := json.Marshal(claims)
		user.Claims = string(text)
	}
	return user, nil
}

// choose returns the issuer that a token names, or else the first, which rejects it. It trusts nothing.
func (all Issuers) choose(token string) Issuer {
	if len(all) == 1 || len(token) > maxToken {
		return all[0]
	}
	_, rest, _ := strings.Cut(token, ".")
	encoded, _, _ := strings.Cut(rest, ".")
	payload, _ := base64.RawURLEncoding.DecodeString(encoded)
	var claims struct {
		Issuer string `json:"iss"`
	}
	_ = json.Unmarshal(payload, &claims)
	return all[max(slices.IndexFunc(all, func(i Issuer) bool { return i.issuer == claims.Issuer }), 0)]
}
