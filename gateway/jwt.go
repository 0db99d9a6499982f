package gateway

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/gateway/internal/usertoken"
	"github.com/meshnode/meshnode/rpc"
)

// JWT names the identity provider whose tokens give end users rpc.RoleUser. The zero value accepts none.
type JWT struct {
	// Issuer and Audience must match the claims iss and aud. Both are mandatory.
	Issuer, Audience string
	// KeyFile holds the provider's public keys as a JWKS or in PEM, and is reloaded. Without it, the
	// keys come from Issuer by OpenID Connect Discovery.
	KeyFile string
	// Dev accepts users from pages on localhost. Without Issuer, it also lets anybody be any user, with
	// a token from POST /v1/dev/token. Never set it in production.
	Dev bool
}

// Validate reports settings with which a gateway would reject every token. It does not contact the provider.
func (j JWT) Validate() error {
	switch {
	case j == JWT{Dev: j.Dev}:
		return nil
	case j.Issuer == "" || j.Audience == "":
		return errors.New("users' tokens need both an issuer and an audience")
	case j.KeyFile != "":
		return usertoken.File(j.KeyFile).Check()
	}
	return usertoken.CheckURL(j.Issuer)
}

func (j JWT) issuesTokens() bool { return j == JWT{Dev: true} }

func (j JWT) verifier(log zerolog.Logger) *usertoken.Verifier {
	switch {
	case j == JWT{}:
		return nil
	case j.issuesTokens():
		return usertoken.New(usertoken.DevIssuer, usertoken.DevIssuer, usertoken.Dev(), log)
	case j.KeyFile != "":
		return usertoken.New(j.Issuer, j.Audience, usertoken.File(j.KeyFile), log)
	}
	return usertoken.New(j.Issuer, j.Audience, usertoken.Discovery(j.Issuer, nil), log)
}

func (a *access) authenticateUser(ctx context.Context, token string) (principal, error) {
	if a.users == nil {
		return principal{}, unauthorized("the token is unknown, and this node has no issuer for users' tokens")
	}
	user, err := a.users.Verify(ctx, token)
	if errors.Is(err, usertoken.ErrNoKeys) {
		return principal{}, retryLater(http.StatusServiceUnavailable, err.Error())
	} else if err != nil {
		return principal{}, unauthorized(err.Error())
	}
	return principal{Identity: rpc.Identity{Name: user.Subject, Verified: true, Role: rpc.RoleUser, Claims: user.Claims}, expires: user.Expires}, nil
}

func issueDevToken(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	var claims map[string]any
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 4<<10)).Decode(&claims)
	if sub, _ := claims["sub"].(string); err != nil || sub == "" {
		return badRequest(`want at most 4 KiB of claims, such as {"sub":"alice"}`)
	}
	token, err := usertoken.IssueDev(claims)
	return writeResult(w, map[string]string{"token": token}, err)
}
