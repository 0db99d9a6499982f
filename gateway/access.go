package gateway

import (
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/certs"
	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/rpc"
)

// Access says who may make requests, and with which role. With neither Tokens nor Certificates,
// everybody who reaches the port is admin.
type Access struct {
	// Tokens are the accepted bearer tokens. Gateway.SetTokens replaces them.
	Tokens []Token
	// Certificates lets clients in that have shown a certificate, which the server has verified.
	// Their role is that of certs.Role, or rpc.RoleCall if the certificate has none.
	Certificates bool
	// Origins lets web pages of these origins make requests from browsers, such as
	// "https://app.example.com". Pages of other sites are refused, whatever they send.
	Origins []string
}

// access is Access, ready to check requests.
//
// Invariant: guarded never changes, so removing the last token does not open the gateway.
type access struct {
	Access
	guarded bool // clients need a credential
	tokens  tokenSet
}

func newAccess(cfg Access) *access {
	a := &access{Access: cfg, guarded: len(cfg.Tokens) > 0 || cfg.Certificates}
	a.tokens.replace(cfg.Tokens)
	return a
}

// client is the authenticated sender of a request.
//
// Invariant: it has a role, and is never a member, whatever its certificate says.
type client struct {
	rpc.Identity
	token *activeToken // nil if no token authenticated it
}

const bearerChallenge = `Bearer realm="meshnode"`

// authenticate returns the client of a request. Of a token and a certificate, the one with the
// higher role applies. tickets allows a ticket in place of both.
func (a *access) authenticate(r *http.Request, tickets bool) (client, error) {
	var c client
	if verified(r) && (a.Certificates || !a.guarded) {
		leaf := r.TLS.PeerCertificates[0]
		role, _ := dispatch.ParseRole(certs.Role(leaf)) // none: the default role
		c.Identity = rpc.Identity{Name: certs.Subject(leaf), Verified: true, Role: dispatch.EffectiveRole(role)}
	}
	if !a.guarded {
		c.Role = rpc.RoleAdmin
		return c, nil
	}
	if tickets && r.Method == http.MethodGet {
		if ticket := r.URL.Query().Get(ticketParameter); ticket != "" {
			return a.redeem(r, ticket)
		}
	}
	if token := a.bearer(r); token != nil && dispatch.EffectiveRole(token.Role) > c.Role {
		c = client{token.identity(), token}
	}
	if c.Role != 0 {
		return c, nil
	}
	if len(a.tokens.all()) == 0 && a.Certificates {
		return c, &refusal{status: http.StatusUnauthorized, text: "this gateway wants a client certificate"}
	}
	no := &refusal{status: http.StatusUnauthorized, auth: bearerChallenge, text: `this gateway wants the header "Authorization: Bearer" with a token`}
	if r.Header.Get("Authorization") != "" {
		no.text += "; the one sent is unknown or revoked"
	} else if a.Certificates {
		no.text += ", or mutual TLS"
	}
	return c, no
}

// bearer returns the token in a request's Authorization header, or nil if it has no valid one.
func (a *access) bearer(r *http.Request) *activeToken {
	scheme, secret, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return nil
	}
	return a.tokens.find(strings.TrimSpace(secret))
}

// requireRole checks the role for an action that is no call of the mesh. The serving node checks
// calls.
func requireRole(who rpc.Identity, need rpc.Role, action string) error {
	if who.Role >= need {
		return nil
	}
	return &callError{dispatch.MarkNotExecuted(rpc.Errorf(rpc.PermissionDenied, "%s requires the role %s; %s has the role %s", action, need, who, who.Role), true)}
}

// verified reports whether the client has shown a certificate that the server trusts. A
// connection may outlast its certificate, so each request checks that it has not expired.
func verified(r *http.Request) bool {
	expired := func(c *x509.Certificate) bool { return time.Now().After(c.NotAfter) }
	valid := func(chain []*x509.Certificate) bool { return !slices.ContainsFunc(chain, expired) }
	return r.TLS != nil && slices.ContainsFunc(r.TLS.VerifiedChains, valid)
}

// identityKey is the context key of a request's rpc.Identity.
type identityKey struct{}

// identityOf returns the client of a request to a route that is not open.
func identityOf(r *http.Request) rpc.Identity {
	return r.Context().Value(identityKey{}).(rpc.Identity)
}

// checkPage refuses requests that a browser makes for a page of another site. Browsers send cookies
// to nobody here, but they reach ports that strangers do not, such as those on loopback.
func (a *access) checkPage(r *http.Request) error {
	origin := r.Header.Get("Origin")
	if origin != "" && slices.Contains(a.Origins, origin) {
		return nil
	}
	site := r.Header.Get("Sec-Fetch-Site")
	if origin != "" && !sameOrigin(origin, r.Host) || site != "" && site != "same-origin" && site != "none" {
		return &refusal{status: http.StatusForbidden, text: "web pages of other sites may not make requests here; the gateway must name their origin"}
	}
	if !a.guarded && onLoopback(r) && !a.localName(r.Host) {
		return &refusal{
			status: http.StatusMisdirectedRequest,
			text:   fmt.Sprintf("the host %.64q is not this one; want localhost, an IP address, or the host of an allowed origin", r.Host),
		}
	}
	return nil
}

// sameOrigin reports whether a page comes from the host that the request goes to.
func sameOrigin(origin, host string) bool {
	u, err := url.Parse(origin)
	return err == nil && u.Host != "" && strings.EqualFold(u.Host, host)
}

// onLoopback reports whether the request came in at a loopback address.
func onLoopback(r *http.Request) bool {
	addr, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	if !ok {
		return false
	}
	at, err := netip.ParseAddrPort(addr.String())
	return err == nil && at.Addr().Unmap().IsLoopback()
}

// localName reports whether a Host header can belong to a port on loopback. A page whose name was
// made to point to loopback sends another one.
func (a *access) localName(host string) bool {
	name := host
	if h, _, err := net.SplitHostPort(host); err == nil {
		name = h
	}
	name = strings.ToLower(strings.Trim(name, "[]"))
	if _, err := netip.ParseAddr(name); err == nil || name == "localhost" || strings.HasSuffix(name, ".localhost") {
		return true
	}
	return slices.ContainsFunc(a.Origins, func(origin string) bool { return sameOrigin(origin, host) })
}

// welcome sets the headers that let a page of an allowed origin read the response. It reports
// whether the request only asked for that, and is answered.
func (a *access) welcome(w http.ResponseWriter, r *http.Request) bool {
	origin := r.Header.Get("Origin")
	if origin == "" || !slices.Contains(a.Origins, origin) {
		return false
	}
	h := w.Header()
	h.Add("Vary", "Origin")
	h.Set("Access-Control-Allow-Origin", origin)
	h.Set("Access-Control-Expose-Headers", "*")
	if r.Method != http.MethodOptions || r.Header.Get("Access-Control-Request-Method") == "" {
		return false
	}
	h.Set("Access-Control-Allow-Methods", "GET, POST")
	h.Set("Access-Control-Allow-Headers", r.Header.Get("Access-Control-Request-Headers"))
	h.Set("Access-Control-Max-Age", "600")
	w.WriteHeader(http.StatusNoContent)
	return true
}
