package gateway

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/publicsuffix"

	"github.com/meshnode/meshnode/certs"
	"github.com/meshnode/meshnode/gateway/internal/usertoken"
	"github.com/meshnode/meshnode/internal/call/dispatch"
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

// access authenticates requests according to an Access.
//
// Invariant: required never changes, so removing the last token does not disable authentication.
type access struct {
	Access
	required bool // clients need a credential
	tokens   tokenSet
	users    *usertoken.Verifier // nil without JWT
}

func newAccess(cfg Access) *access {
	a := &access{Access: cfg, required: len(cfg.Tokens) > 0 || cfg.Certificates}
	a.tokens.replace(cfg.Tokens)
	return a
}

// principal is the authenticated sender of a request.
//
// Invariant: it has a role, and is never a cluster member, even with a member's certificate.
type principal struct {
	rpc.Identity
	token   *activeToken // nil if no token authenticated it
	expires time.Time    // of the certificate or JWT that did, or zero
	owner   string       // see quota
}

// whileValid returns a context that is canceled when the credential is revoked or expires.
func (c *principal) whileValid(ctx context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	stopWatching := c.afterInvalid(cancel)
	return ctx, func() { stopWatching(); cancel() }
}

// afterInvalid runs f on its own goroutine when the credential is revoked or expires.
func (c *principal) afterInvalid(f func()) (stop func() bool) {
	if c.token != nil {
		return context.AfterFunc(c.token.ctx, f)
	} else if !c.expires.IsZero() {
		return time.AfterFunc(time.Until(c.expires), f).Stop
	}
	return func() bool { return false }
}

const bearerChallenge = `Bearer realm="meshnode"`

func unauthorized(text string) *httpError {
	return &httpError{status: http.StatusUnauthorized, auth: bearerChallenge, text: text}
}

func errMetricsOnly() error {
	return &httpError{status: http.StatusForbidden, text: "the role metrics allows only " + metricsPath}
}

// authenticate identifies the sender of a request with the bearer token secret, which may be empty. A JWT
// alone decides. Of another token and a certificate, the higher role applies, and on a tie the
// certificate. If no credentials are configured, every other sender is an admin.
func (a *access) authenticate(r *http.Request, secret string) (principal, error) {
	var c principal
	token := a.tokens.find(secret)
	switch {
	// A JWT starts with "eyJ". Even without an issuer it is rejected, or an open port would treat a user as an admin.
	case token == nil && strings.Contains(secret, ".") && (a.users != nil || strings.HasPrefix(secret, "eyJ")):
		return a.authenticateUser(r.Context(), secret)
	case token == nil && a.isUsersPage(r):
		return c, unauthorized("a page of another origin needs a user's token")
	case token == nil && !a.required && a.JWT.Issuer != "" && forwardedFor(r) != "": // a user would become an admin by omitting the token
		return c, unauthorized("a request through a proxy needs a token; point the proxy at the listener for users, --http-public")
	}
	expires := certificateExpiry(r)
	if time.Now().Before(expires) && (a.Certificates || !a.required) && !a.isUsersPage(r) {
		leaf := r.TLS.PeerCertificates[0]
		role, _ := dispatch.ParseRole(certs.Role(leaf)) // zero selects the default role
		c.Identity = rpc.Identity{Name: certs.Subject(leaf), Verified: true, Role: dispatch.EffectiveRole(role)}
	}
	if !a.required {
		c.Role = rpc.RoleAdmin
		return c, nil
	}
	c.expires = expires
	if token != nil && token.identity().Role > c.Role {
		c = principal{Identity: token.identity(), token: token}
	}
	if c.Role != 0 {
		return c, nil
	}
	if len(a.tokens.all()) == 0 && a.Certificates {
		return c, &httpError{status: http.StatusUnauthorized, text: "a client certificate is required"}
	}
	no := unauthorized(`a token is required in the header "Authorization: Bearer"`)
	if secret != "" {
		no.text += "; the one sent is unknown or revoked"
	} else if a.Certificates {
		no.text += ", or mutual TLS"
	}
	return c, no
}

// forwardedFor returns the mark of a reverse proxy, or "". Not all proxies leave one.
func forwardedFor(r *http.Request) string {
	return cmp.Or(r.Header.Get("Forwarded"), r.Header.Get("X-Forwarded-For"), r.Header.Get("X-Real-Ip"))
}

// bearer returns the token in a request's Authorization header, or "".
func bearer(r *http.Request) string {
	scheme, secret, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return ""
	}
	return strings.TrimSpace(secret)
}

// isUsersPage reports whether r comes from an origin that is allowed for the sake of users. Such a page gains
// nothing from an open port, or from a certificate in the browser.
func (a *access) isUsersPage(r *http.Request) bool {
	origin := r.Header.Get("Origin")
	trusted := a.JWT.issuesTokens() && slices.Contains(a.Origins, origin) // development without sign-in
	return a.users != nil && origin != "" && !sameOrigin(origin, r.Host) && !trusted
}

func (a *access) allowsOrigin(origin string) bool {
	return origin != "" && (slices.Contains(a.Origins, origin) || a.JWT.Dev && usertoken.IsLoopback(origin))
}

// requireRole fails with PermissionDenied, naming action, if who has a lower role than need. It is
// for the gateway's own actions; mesh calls are authorized by the node that serves them.
func requireRole(who rpc.Identity, need rpc.Role, action string) error {
	if who.Role >= need {
		return nil
	}
	return &callError{dispatch.MarkNotExecuted(rpc.Errorf(rpc.PermissionDenied, "%s requires the role %s; %s has the role %s", action, need, who, who.Role), true)}
}

// certificateExpiry returns when the client's certificate expires, which a connection may outlast. It is zero
// unless the server trusts that certificate.
func certificateExpiry(r *http.Request) (latest time.Time) {
	if r.TLS == nil {
		return latest
	}
	for _, chain := range r.TLS.VerifiedChains {
		if end := slices.MinFunc(chain, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }).NotAfter; end.After(latest) {
			latest = end
		}
	}
	return latest
}

type principalKey struct{}

// principalOf returns the authenticated sender of a request. It panics on public routes.
func principalOf(r *http.Request) *principal { return r.Context().Value(principalKey{}).(*principal) }

func identityOf(r *http.Request) rpc.Identity { return principalOf(r).Identity }

// checkOrigin rejects cross-origin browser requests, except from Access.Origins. It also rejects
// DNS rebinding, on a plaintext port without authentication. The gateway uses no cookies,
// but a browser can reach ports that a remote attacker cannot, such as those on loopback.
func (a *access) checkOrigin(r *http.Request) error {
	origin := r.Header.Get("Origin")
	if a.allowsOrigin(origin) {
		return nil
	}
	site := r.Header.Get("Sec-Fetch-Site")
	if origin != "" && !sameOrigin(origin, r.Host) || site != "" && site != "same-origin" && site != "none" {
		return &httpError{status: http.StatusForbidden, text: "web pages of other sites may not make requests here; the gateway must name their origin"}
	}
	if !a.required && r.TLS == nil && r.Context().Value(http.LocalAddrContextKey) != nil && !a.isSafeHost(r.Host) {
		return &httpError{
			status: http.StatusMisdirectedRequest,
			text:   fmt.Sprintf("the host %.64q is not this one; want an IP address, a name without a public domain, or the host of an allowed origin", r.Host),
		}
	}
	return nil
}

func sameOrigin(origin, host string) bool {
	u, err := url.Parse(origin)
	return err == nil && u.Host != "" && strings.EqualFold(u.Host, host)
}

// isSafeHost reports whether a Host header is an IP address, a name that nobody can register, or an allowed
// origin's. In a DNS rebinding attack the header holds the attacker's domain.
func (a *access) isSafeHost(host string) bool {
	name := host
	if h, _, err := net.SplitHostPort(host); err == nil {
		name = h
	}
	name = strings.ToLower(strings.Trim(name, "[]."))
	if _, err := netip.ParseAddr(name); err == nil {
		return true
	}
	suffix, icann := publicsuffix.PublicSuffix(name)
	public := (icann || strings.Contains(suffix, ".")) && strings.Contains(name, ".") && !strings.HasSuffix(name, ".home.arpa")
	if !public {
		return true
	}
	return slices.ContainsFunc(a.Origins, func(origin string) bool { return sameOrigin(origin, host) })
}

// handleCORS sets the CORS headers for an allowed origin. It returns true if the request was a
// preflight request, which it has then answered.
func (a *access) handleCORS(w http.ResponseWriter, r *http.Request) bool {
	origin := r.Header.Get("Origin")
	if !a.allowsOrigin(origin) {
		return false
	}
	h := w.Header()
	h.Add("Vary", "Origin")
	h.Set("Access-Control-Allow-Origin", origin)
	h.Set("Access-Control-Expose-Headers", "*")
	if r.Method != http.MethodOptions || r.Header.Get("Access-Control-Request-Method") == "" {
		return false
	}
	h.Set("Access-Control-Allow-Methods", "GET, POST, DELETE")
	h.Set("Access-Control-Allow-Headers", r.Header.Get("Access-Control-Request-Headers"))
	h.Set("Access-Control-Max-Age", "600")
	w.WriteHeader(http.StatusNoContent)
	return true
}

// Token is a credential that a client sends as "Authorization: Bearer SECRET".
type Token struct {
	Name   string   // identifies the client in logs and in rpc.Info.Caller
	Role   rpc.Role // zero means rpc.RoleCall
	Secret string   // a token with an empty secret is ignored
	// MetricsOnly limits the token to /metrics. Role is then ignored.
	MetricsOnly bool
}

// activeToken is a token that the gateway accepts.
//
// Invariant: ctx is canceled once the token is no longer in its tokenSet.
type activeToken struct {
	Token
	digest [sha256.Size]byte // of Secret, so that comparisons do not reveal its length
	ctx    context.Context
	revoke context.CancelFunc
}

func (t *activeToken) identity() rpc.Identity {
	if t.MetricsOnly {
		return rpc.Identity{Name: t.Name, Role: rpc.RoleRead}
	}
	return rpc.Identity{Name: t.Name, Role: dispatch.EffectiveRole(t.Role)}
}

// tokenSet holds the accepted tokens. The zero value is empty.
//
// Invariant: the slice is replaced, never modified, so requests read it without a lock.
type tokenSet struct {
	mu     sync.Mutex // serializes replace
	active atomic.Pointer[[]*activeToken]
}

// SetTokens replaces Access.Tokens. If a token is removed or changed, its open
// streams are closed. It has no effect on a gateway that was created without any
// credentials.
func (g *Gateway) SetTokens(tokens []Token) { g.access.tokens.replace(tokens) }

func (s *tokenSet) all() []*activeToken {
	if all := s.active.Load(); all != nil {
		return *all
	}
	return nil
}

func (s *tokenSet) replace(tokens []Token) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old, next := s.all(), []*activeToken{}
	for _, token := range tokens {
		if i := slices.IndexFunc(old, func(t *activeToken) bool { return t.Token == token }); i >= 0 {
			next = append(next, old[i])
		} else if token.Secret != "" {
			t := &activeToken{Token: token, digest: sha256.Sum256([]byte(token.Secret))}
			t.ctx, t.revoke = context.WithCancel(context.Background())
			next = append(next, t)
		}
	}
	s.active.Store(&next)
	for _, t := range old {
		if !slices.Contains(next, t) {
			t.revoke()
		}
	}
}

func (s *tokenSet) find(secret string) *activeToken {
	if secret == "" {
		return nil
	}
	digest := sha256.Sum256([]byte(secret))
	for _, t := range s.all() {
		if subtle.ConstantTimeCompare(digest[:], t.digest[:]) == 1 {
			return t
		}
	}
	return nil
}
