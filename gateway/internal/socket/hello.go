package socket

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"time"

	"github.com/meshnode/meshnode/gateway/internal/auth"
	"github.com/meshnode/meshnode/gateway/internal/format"
	"github.com/meshnode/meshnode/gateway/internal/problem"
)

const (
	helloTimeout = 5 * time.Second
	maxHello     = 20 << 10 // bytes in the first line, which must hold the longest token of a user
	maxEnvelope  = 16 << 10 // bytes of a call's line outside its request
)

type helloLine struct {
	Token  string `json:"token"`
	Client string `json:"client"`
	// Unordered lets the methods of one entity run at once, as over HTTP.
	Unordered bool `json:"unordered"`
	// Acks means that the client acknowledges what it receives, and joins the pieces of long messages.
	Acks bool `json:"acks"`
	// TokenOnly is auth.Credentials.TokenOnly.
	TokenOnly bool `json:"token_only"`
}

// hello reads the first line, authenticates the client, and charges the socket to it.
func (s *socket) hello() error {
	text, err := s.readLine(maxHello)
	if err != nil {
		return err
	}
	var line clientLine
	if json.Unmarshal(text, &line) != nil || line.Hello == nil {
		return problem.BadRequest(`the first line must be {"hello":{"token":"…"}}`)
	}
	s.credentials.TokenOnly = s.credentials.TokenOnly || line.Hello.TokenOnly
	who, err := s.authenticate(line.Hello.Token)
	if err != nil {
		return err
	}
	who.Connection = connectionID(who, cmp.Or(line.Hello.Client, rand.Text()))

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.status != 0 || s.Closing.Err() != nil {
		return errLeaving()
	}
	release, err := s.Quotas.Sockets.Reserve(who.Owner, 1)
	if err != nil {
		return err
	}
	s.release() // the socket is no longer an idle connection
	s.release = release
	if line.Hello.Acks {
		s.window = &window{turn: make(chan struct{}, 1)}
	}
	s.unordered = line.Hello.Unordered
	s.backend = s.unordered && !who.IsUser()
	s.timer.Stop()
	s.timer = time.AfterFunc(pingInterval, s.ping)
	s.greetLocked(who)
	return nil
}

// connectionID is the same at every node for the same caller and client, and no other caller can choose it.
func connectionID(who *auth.Principal, client string) string {
	digest := sha256.Sum256(format.Line([]any{who.Role, []byte(who.Name), client}))
	return hex.EncodeToString(digest[:16])
}

// authenticate identifies the client. Unless token is empty, it replaces that of the handshake.
func (s *socket) authenticate(token string) (*auth.Principal, error) {
	credentials := s.credentials
	credentials.Token = cmp.Or(token, credentials.Token)
	who, err := s.Auth.Authenticate(context.Background(), credentials)
	if err != nil {
		return nil, err
	}
	return &who, who.RefuseMetricsOnly()
}

// greetLocked makes who the socket's principal for as long as its credential is valid.
func (s *socket) greetLocked(who *auth.Principal) {
	s.who.Store(who)
	s.stopWatching()
	s.stopWatching = who.AfterInvalid(func() {
		s.close(auth.Unauthorized("the credential has expired or was revoked; connect with a new one"))
	})
	hello := object{"connection": who.Connection, "max_calls": s.limitOf(forCalls), "max_waits": s.limitOf(forWaits)}
	if !who.Expires.IsZero() {
		hello["expires_in"] = max(0, int64(time.Until(who.Expires).Seconds()))
	}
	s.sendLocked(format.Line(object{"hello": hello}))
}

// renew replaces the socket's token. If the claims have changed, the subscriptions are authorized again.
func (s *socket) renew(token string) error {
	s.throttle(maxLineRate / 50) // It verifies a signature.
	old := s.who.Load()
	who, err := s.authenticate(token)
	if err != nil {
		return err
	}
	if who.Name != old.Name || who.Role != old.Role {
		return auth.Unauthorized("the new token has another subject or role; open a new socket for it")
	}
	who.Connection = old.Connection
	claimsChanged := !haveEqualClaims(who, old)
	if claimsChanged {
		s.throttle(maxLineRate / 2) // It reopens every subscription.
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.status == 0 {
		s.greetLocked(who)
	}
	for _, op := range s.ops {
		if claimsChanged && op.reopen != nil {
			op.reopen()
		}
	}
	return nil
}

// isSuperseded reports whether who is an expired principal of the socket, and the current principal has other claims.
// A renewal keeps the socket open, so without this check a queue of calls could keep withdrawn claims in use.
func (s *socket) isSuperseded(who *auth.Principal) bool {
	current := s.who.Load()
	if who == current || who.Expires.IsZero() || time.Now().Before(who.Expires) {
		return false
	}
	return !haveEqualClaims(who, current)
}

func haveEqualClaims(a, b *auth.Principal) bool {
	return bytes.Equal(stableClaims(a.Claims), stableClaims(b.Claims))
}

// stableClaims returns the claims in a canonical order, without those that differ in every token.
func stableClaims(claims string) []byte {
	var all map[string]json.RawMessage
	_ = json.Unmarshal([]byte(claims), &all) // only users have any
	for _, name := range []string{"exp", "iat", "nbf", "jti", "nonce", "at_hash"} {
		delete(all, name)
	}
	return format.Line(all)
}
