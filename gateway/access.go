package gateway

import (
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
	"time"

	"github.com/meshnode/meshnode/certs"
	"github.com/meshnode/meshnode/rpc"
)

// Access says who may make requests. With neither Token nor Certificates, everybody may who reaches
// the port.
type Access struct {
	// Token lets clients in that send "Authorization: Bearer" and this token.
	Token string
	// Certificates lets clients in that have shown a certificate, which the server has verified.
	Certificates bool
	// Origins lets web pages of these origins make requests from browsers, such as
	// "https://app.example.com". Pages of other sites are refused, whatever they send.
	Origins []string
}

// access is Access, ready to check requests.
type access struct {
	Access
	token [sha256.Size]byte
}

func newAccess(a Access) access { return access{Access: a, token: sha256.Sum256([]byte(a.Token))} }

// guarded reports whether clients must prove something.
func (a *access) guarded() bool { return a.Token != "" || a.Certificates }

// check refuses requests of web pages that may not make them, and of clients that have neither
// token nor certificate. An open route needs neither.
func (a *access) check(r *http.Request, open bool) error {
	if err := a.checkPage(r); err != nil {
		return err
	}
	if open || !a.guarded() || a.Certificates && verified(r) {
		return nil
	}
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	sum := sha256.Sum256([]byte(strings.TrimSpace(token)))
	if a.Token != "" && strings.EqualFold(scheme, "Bearer") && subtle.ConstantTimeCompare(sum[:], a.token[:]) == 1 {
		return nil
	}
	no := &refusal{status: http.StatusUnauthorized, text: "this gateway wants a client certificate"}
	if a.Token != "" {
		no.auth, no.text = `Bearer realm="meshnode"`, `this gateway wants the header "Authorization: Bearer" with its token`
	}
	return no
}

// verified reports whether the client has shown a certificate that the server trusts. A
// connection may outlast its certificate, so each request checks that it has not expired.
func verified(r *http.Request) bool {
	expired := func(c *x509.Certificate) bool { return time.Now().After(c.NotAfter) }
	valid := func(chain []*x509.Certificate) bool { return !slices.ContainsFunc(chain, expired) }
	return r.TLS != nil && slices.ContainsFunc(r.TLS.VerifiedChains, valid)
}

// identityOf returns the client as handlers see it. It is never a member, whatever its certificate
// says.
func identityOf(r *http.Request) rpc.Identity {
	if !verified(r) {
		return rpc.Identity{}
	}
	return rpc.Identity{Name: certs.Subject(r.TLS.PeerCertificates[0]), Verified: true}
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
	if !a.guarded() && onLoopback(r) && !a.localName(r.Host) {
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
