package gateway

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"strings"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/gateway/internal/auth"
	"github.com/meshnode/meshnode/gateway/internal/usertoken"
	"github.com/meshnode/meshnode/rpc"
)

// Access configures who may make requests, and with which role.
//
// With no Tokens, no Certificates and no issuer, a gateway serves only its own machine: a client on loopback or on a Unix
// socket is an admin. The gateway refuses any other peer with the status 403, and also a request with a forwarding header
// such as X-Forwarded-For. /livez and /readyz answer everyone.
type Access struct {
	// Insecure makes every client an admin if the gateway has no credentials, wherever the client is. Set it only if your
	// own middleware or proxy decides who reaches the gateway. It has no effect once the gateway requires credentials.
	Insecure bool
	// Tokens are the accepted bearer tokens. Gateway.SetTokens replaces them.
	Tokens []Token
	// Certificates accepts clients with a TLS certificate that the server has verified. Their role
	// follows from the node's transport.TLSConfig.Identities. Without those, it is certs.Role of the certificate, or
	// rpc.RoleCall if it has none.
	Certificates bool
	// Origins lists the origins, such as "https://app.example.com", that may make cross-origin
	// browser requests. Other origins are rejected even with valid credentials. With JWT, their pages always need a token.
	Origins []string
	// JWT also accepts the tokens of end users. Unless it has Dev, every client then needs a credential, or a user could
	// become an admin by omitting the token.
	JWT JWT
	// MoreIssuers are further identity providers. Each needs a Prefix. Their claims, except sub, count only in the
	// rules of the access policy that require the claim iss.
	MoreIssuers []JWT
	// TrustedProxies are the networks of your CDN, ingress and rendering servers. They tell anonymous visitors apart, each of
	// whom has the limits of one user. If the peer is listed or on a private network, the visitor's address is the last one
	// in X-Forwarded-For that is not listed. List no network that visitors connect from, or they can choose their address.
	TrustedProxies []netip.Prefix
}

// RequiresCredentials reports whether even a local client without any is refused, except where a rule allows anonymous callers.
func (a Access) RequiresCredentials() bool {
	hasIssuer := a.JWT.Issuer != "" || len(a.MoreIssuers) > 0
	return len(a.Tokens) > 0 || a.Certificates || hasIssuer && !a.JWT.Dev
}

// Validate reports invalid settings for users' tokens. It does not contact the providers.
func (a Access) Validate() error {
	for _, j := range append([]JWT{a.JWT}, a.MoreIssuers...) {
		if err := j.Validate(); err != nil {
			return err
		}
	}
	return a.checkPrefixes()
}

// checkPrefixes fails if two issuers could give the same name to their users.
func (a Access) checkPrefixes() error {
	earlier := []JWT{a.JWT}
	for _, j := range a.MoreIssuers {
		if a.JWT.Issuer == "" || j.Prefix == "" {
			return fmt.Errorf("the issuer %s must follow a first one, and needs a prefix that keeps the names of their users apart", j.Issuer)
		}
		for _, other := range earlier {
			overlaps := other.Prefix != "" && (strings.HasPrefix(j.Prefix, other.Prefix) || strings.HasPrefix(other.Prefix, j.Prefix))
			if overlaps || other.Issuer == j.Issuer {
				return fmt.Errorf("the issuers %s and %s are the same, or one's prefix starts with the other's", other.Issuer, j.Issuer)
			}
		}
		earlier = append(earlier, j)
	}
	return nil
}

// issuers returns nil if no users are accepted.
func (a Access) issuers(log zerolog.Logger) (all usertoken.Issuers) {
	if err := a.checkPrefixes(); err != nil {
		log.Error().Err(err).Msg("rejecting all users' tokens, because the issuers are invalid")
		return nil
	}
	if a.JWT == (JWT{}) {
		return nil
	}
	for _, j := range append([]JWT{a.JWT}, a.MoreIssuers...) {
		all = append(all, usertoken.Issuer{Verifier: j.verifier(log), Prefix: j.Prefix})
	}
	return all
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
	// Issuer and Audience must match the claims iss and aud. Both are mandatory. A token without aud must have
	// Audience as its client_id, or else as its azp.
	Issuer, Audience string
	// KeyFile holds the provider's public keys as a JWKS or in PEM, and is reloaded. Without it, the
	// keys come from Issuer by OpenID Connect Discovery.
	KeyFile string
	// KeyURL replaces KeyFile by the https URL of a JWKS.
	KeyURL string
	// Prefix, such as "partner:", precedes the claim sub in the names of the provider's users. It has up to 64 letters,
	// digits and any of ":|_.-".
	Prefix string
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
	case !validPrefix.MatchString(j.Prefix):
		return fmt.Errorf(`the prefix %.80q; want up to 64 letters, digits and any of ":|_.-"`, j.Prefix)
	case j.KeyFile != "":
		return usertoken.File(j.KeyFile).Check()
	}
	return usertoken.CheckURL(cmp.Or(j.KeyURL, j.Issuer))
}

var validPrefix = regexp.MustCompile(`^[\w:|.-]{0,64}$`)

func (j JWT) issuesTokens() bool { return j == JWT{Dev: true} }

func (j JWT) verifier(log zerolog.Logger) *usertoken.Verifier {
	switch {
	case j.issuesTokens():
		return usertoken.New(usertoken.DevIssuer, usertoken.DevIssuer, usertoken.Dev(), log)
	case j.KeyFile != "":
		return usertoken.New(j.Issuer, j.Audience, usertoken.File(j.KeyFile), log)
	case j.KeyURL != "":
		return usertoken.New(j.Issuer, j.Audience, usertoken.URL(j.KeyURL, nil), log)
	}
	return usertoken.New(j.Issuer, j.Audience, usertoken.Discovery(j.Issuer, nil), log)
}
