package auth

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"golang.org/x/net/publicsuffix"

	"github.com/meshnode/meshnode/gateway/internal/problem"
	"github.com/meshnode/meshnode/gateway/internal/usertoken"
)

// CheckOrigin rejects cross-origin browser requests, except from the allowed origins. It also rejects
// DNS rebinding, on a plaintext port without authentication. The gateway uses no cookies,
// but a browser can reach ports that a remote attacker cannot, such as those on loopback.
//
// A GET that passes may still come from any page; see CheckGetWithEffects.
func (a *Authenticator) CheckOrigin(r *http.Request) error {
	origin := r.Header.Get("Origin")
	if a.allowsOrigin(origin) {
		return nil
	}
	site := r.Header.Get("Sec-Fetch-Site")
	otherOrigin := origin != "" && !sameOrigin(origin, r.Host)
	otherSite := site != "" && site != "same-origin" && site != "none"
	if otherOrigin || otherSite {
		return problem.New(http.StatusForbidden, "web pages of other sites may not make requests here; the gateway must name their origin")
	}
	openPort := !a.cfg.Required && r.TLS == nil && r.Context().Value(http.LocalAddrContextKey) != nil
	if openPort && !a.isSafeHost(r.Host) {
		return problem.New(http.StatusMisdirectedRequest, fmt.Sprintf(
			"the host %.64q is not this one; want an IP address, a name without a public domain, or the host of an allowed origin", r.Host))
	}
	return nil
}

// CheckGetWithEffects rejects a state-changing GET or HEAD that another site could have caused. Call CheckOrigin first,
// because any Origin passes here.
//
// Any page can cause a GET without Origin, by a link, an image or a redirect. Sec-Fetch-Site is missing too unless the
// browser trusts the host's name, and it is "none" for a link in an email. So the request must have a header that another
// site's page cannot send. A client certificate is no proof, because the browser adds it by itself.
func CheckGetWithEffects(r *http.Request) error {
	h := r.Header
	if bearerToken(h) != "" || h.Get("Origin") != "" || h.Get("Sec-Fetch-Site") == "same-origin" {
		return nil
	}
	return problem.New(http.StatusForbidden, "a link on any web page could have caused this GET; send a token or an allowed Origin, "+
		"or use a WebSocket, or for a stream, POST")
}

func (a *Authenticator) allowsOrigin(origin string) bool {
	if origin == "" {
		return false
	}
	return slices.Contains(a.cfg.Origins, origin) || a.cfg.LoopbackOrigins && usertoken.IsLoopback(origin)
}

// isUsersPage reports whether a request comes from an origin that is allowed for the sake of users. Such a page gains
// nothing from an open port, or from a certificate in the browser.
func (a *Authenticator) isUsersPage(c *Credentials) bool {
	if a.cfg.Users == nil || c.origin == "" || sameOrigin(c.origin, c.host) {
		return false
	}
	trusted := a.cfg.TrustOrigins && slices.Contains(a.cfg.Origins, c.origin)
	return !trusted
}

func sameOrigin(origin, host string) bool {
	u, err := url.Parse(origin)
	return err == nil && u.Host != "" && strings.EqualFold(u.Host, host)
}

// isSafeHost reports whether a Host header is an IP address, a name that nobody can register, or an allowed
// origin's. In a DNS rebinding attack the header holds the attacker's domain.
func (a *Authenticator) isSafeHost(host string) bool {
	name := host
	if h, _, err := net.SplitHostPort(host); err == nil {
		name = h
	}
	name = strings.ToLower(strings.Trim(name, "[]."))
	if _, err := netip.ParseAddr(name); err == nil {
		return true
	}
	suffix, icann := publicsuffix.PublicSuffix(name)
	hasPublicSuffix := icann || strings.Contains(suffix, ".")
	registrable := hasPublicSuffix && strings.Contains(name, ".") && !strings.HasSuffix(name, ".home.arpa")
	if !registrable {
		return true
	}
	return slices.ContainsFunc(a.cfg.Origins, func(origin string) bool { return sameOrigin(origin, host) })
}

// HandleCORS sets the CORS headers for an allowed origin. It returns true if the request was a
// preflight request, which it has then answered.
func (a *Authenticator) HandleCORS(w http.ResponseWriter, r *http.Request) bool {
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
