package gateway

import (
	"errors"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/gateway/internal/auth"
	"github.com/meshnode/meshnode/gateway/internal/usertoken"
	"github.com/meshnode/meshnode/rpc"
)

// Access configures who may make requests, and with which role. With neither Tokens nor
// Certificates, every client that can reach the port is an admin.
type Access struct {
	// Tokens are the accepted bearer tokens. Gateway.SetTokens replaces them.
	Tokens []Token
	// Certificates accepts clients with a TLS certificate that the server has verified. Their role
	// is certs.Role of the certificate, or rpc.RoleCall if it has none.
	Certificates bool
	// Origins lists the origins, such as "https://app.example.com", that may make cross-origin
	// browser requests. Other origins are rejected even with valid credentials. With JWT, their pages always need a token.
	Origins []string
	// JWT also accepts the tokens of end users. It does not make credentials required; see Gateway.ServePublic.
	JWT JWT
}

// Token is a credential that a client sends as "Authorization: Bearer SECRET".
type Token struct {
	Name   string   // identifies the client in logs and in rpc.Info.Caller
	Role   rpc.Role // zero means rpc.RoleCall
	Secret string   // a token with an empty secret is ignored
	// MetricsOnly limits the token to /metrics. Role is then ignored.
	MetricsOnly bool
}

func convertTokens(tokens []Token) []auth.Token {
	converted := make([]auth.Token, len(tokens))
	for i, token := range tokens {
		converted[i] = auth.Token(token)
	}
	return converted
}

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
