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
	if isOpenPort := a.isOpen() && r.TLS == nil; isOpenPort && a.mayBeRebound(r) {
		return problem.New(http.StatusMisdirectedRequest, fmt.Sprintf(
			"another site could have pointed the host %.64q at this port; use an IP address or localhost, "+
				"allow that host's origin (--http-origin), or require a token (--http-token)", r.Host))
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
	trusted := a.cfg.DevTokens && slices.Contains(a.cfg.Origins, c.origin)
	return !trusted
}

func sameOrigin(origin, host string) bool {
	u, err := url.Parse(origin)
	return err == nil && u.Host != "" && strings.EqualFold(u.Host, host)
}

// mayBeRebound reports whether a request's Host could be an attacker's, as in DNS rebinding. A name outside the public
// domains can be an attacker's too: any host on the local network can answer for a name in .local, or for a single label.
func (a *Authenticator) mayBeRebound(r *http.Request) bool {
	local, isServed := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	name := strings.ToLower(strings.TrimSuffix((&url.URL{Host: r.Host}).Hostname(), "."))
	_, err := netip.ParseAddr(name)
	needsNoDNS := err == nil || r.Host == "" || name == "localhost" || strings.HasSuffix(name, ".localhost")
	if !isServed || needsNoDNS || slices.ContainsFunc(a.cfg.Origins, func(origin string) bool { return sameOrigin(origin, r.Host) }) {
		return false
	}
	// Backends reach a port that is open to its network by that network's names. They send no Origin, which a browser adds
	// to every POST, DELETE and WebSocket.
	return isLoopback(local) || r.Header.Get("Origin") != "" || isInPublicDomain(name)
}

func isLoopback(addr net.Addr) bool {
	if tcp, ok := addr.(*net.TCPAddr); ok { // String would allocate for each request.
		return tcp.IP.IsLoopback()
	}
	at, err := netip.ParseAddrPort(addr.String())
	return err == nil && at.Addr().Unmap().IsLoopback()
}

func isInPublicDomain(name string) bool {
	suffix, icann := publicsuffix.PublicSuffix(name)
	hasPublicSuffix := icann || strings.Contains(suffix, ".")
	return hasPublicSuffix && strings.Contains(name, ".") && !strings.HasSuffix(name, ".home.arpa")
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
