package gateway

import (
	"cmp"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// A ticket authenticates the GET of one stream URL, for browser APIs that cannot set headers. It is
// "EXPIRY.NONCE.MAC", where the MAC covers the rest, path and query, and is keyed by the issuing token. So
// no node keeps state, every node with that token accepts it, and it is revoked with the token.
const (
	ticketParameter  = "ticket"
	defaultTicketTTL = "1m"
	// minTicketSecret is the length in bytes of the shortest secret that may issue tickets, because
	// a ticket lets its holder guess the secret offline.
	minTicketSecret = 16
)

type ticketReply struct {
	URL     string    `json:"url"` // path and query, including the ticket
	Expires time.Time `json:"expires"`
}

// signTicket returns the ticket for u until expiry (Unix seconds), regardless of the query's order.
func signTicket(secret string, u *url.URL, expiry int64, nonce string) string {
	query := u.Query()
	query.Del(ticketParameter)
	mac := hmac.New(sha256.New, []byte(secret))
	fmt.Fprintf(mac, "meshnode ticket %d %q %q %q", expiry, nonce, u.Path, query.Encode())
	return fmt.Sprintf("%d.%s.%s", expiry, nonce, base64.RawURLEncoding.EncodeToString(mac.Sum(nil)))
}

func (g *Gateway) issueTicket(w http.ResponseWriter, r *http.Request, q url.Values) error {
	ttl, err := parseDuration(cmp.Or(q.Get("ttl"), defaultTicketTTL))
	if err != nil {
		return badRequest("the query parameter ttl: " + err.Error())
	}
	target, err := url.Parse(q.Get("url"))
	if err != nil || target.Host != "" || !slices.ContainsFunc(g.routes(), func(rt route) bool { return rt.streamsAt(target.Path) }) {
		return badRequest("the query parameter url: want the path and query of a stream, such as /v1/stream/chat.Join?key=lobby")
	}
	query, err := url.ParseQuery(target.RawQuery)
	if err != nil {
		return badRequest("the query parameter url: " + err.Error())
	}
	secret := "" // without authentication, tickets are issued but never verified
	if token := g.access.bearer(r); token != nil {
		secret = token.Secret
	}
	if g.access.required && len(secret) < minTicketSecret {
		return &httpError{status: http.StatusForbidden, text: fmt.Sprintf("a ticket requires a token of at least %d characters", minTicketSecret)}
	}
	expires := time.Now().Add(ttl + time.Second - 1).Truncate(time.Second)
	query.Set(ticketParameter, signTicket(secret, target, expires.Unix(), rand.Text()[:12]))
	return writeJSON(w, ticketReply{URL: target.EscapedPath() + "?" + query.Encode(), Expires: expires.UTC()})
}

// streamsAt reports whether the route serves a stream at path.
func (rt *route) streamsAt(path string) bool {
	prefix, _, variable := strings.Cut(rt.path, "{")
	return rt.events && (path == rt.path || variable && strings.HasPrefix(path, prefix))
}

// redeem verifies a ticket and returns the principal that issued it, limited to rpc.RoleCall.
func (a *access) redeem(r *http.Request, ticket string) (principal, error) {
	for name := range r.Header {
		if strings.HasPrefix(name, headerPrefix) { // the ticket does not cover headers
			return principal{}, badRequest("a request with a ticket takes its parameters from the URL, not from Mesh- headers")
		}
	}
	text, rest, _ := strings.Cut(ticket, ".")
	nonce, _, _ := strings.Cut(rest, ".")
	if expiry, err := strconv.ParseInt(text, 10, 64); err == nil && time.Now().Unix() < expiry {
		for _, token := range a.tokens.all() {
			if hmac.Equal([]byte(ticket), []byte(signTicket(token.Secret, r.URL, expiry, nonce))) {
				who := token.identity()
				who.Role = min(who.Role, rpc.RoleCall)
				return principal{Identity: who, token: token, ticket: ticket}, nil
			}
		}
	}
	return principal{}, &httpError{status: http.StatusUnauthorized, auth: bearerChallenge, text: "the ticket is expired, revoked, or for another URL"}
}
