// Package usertoken verifies the JWTs of end users against the public keys of one identity provider.
//
// Requests drive the loading of keys, so a Verifier needs no lifecycle, and a provider that is down does
// not delay a node's start. No error quotes any part of a token: all are safe to log and to return.
package usertoken

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/go-jose/go-jose/v4"
	strictjson "github.com/go-jose/go-jose/v4/json"
	"github.com/go-jose/go-jose/v4/jwt"
	"github.com/rs/zerolog"
)

const (
	maxToken   = 8 << 10
	maxSubject = 255         // the limit of OpenID Connect
	clockSkew  = time.Minute // for nbf only: a token is never used after its exp
	// minReload is the pause between two loads of the keys, however many unknown key ids arrive.
	minReload = 5 * time.Second
)

// ErrNoKeys means that the token may be valid, but that its key cannot be loaded.
var ErrNoKeys = errors.New("the identity provider's keys are unavailable; try again")

// User is the content of a valid token.
type User struct {
	Subject string
	Claims  string // a JSON object on one line
	Expires time.Time
}

// Verifier is safe for concurrent use.
//
// Invariant: at most one load runs, and a failed one keeps the previous keys.
type Verifier struct {
	issuer, audience string
	source           Source
	log              zerolog.Logger
	keys             atomic.Pointer[keySet]

	mu      sync.Mutex
	loading chan struct{} // closed at the end of the running load; nil if there is none
}

// keySet is the immutable result of the latest load.
type keySet struct {
	keys   []jose.JSONWebKey
	loaded time.Time
	failed bool
}

func New(issuer, audience string, source Source, log zerolog.Logger) *Verifier {
	v := &Verifier{issuer: issuer, audience: audience, source: source, log: log}
	v.keys.Store(&keySet{})
	return v
}

// Failing reports whether the latest load of the keys has failed. v may be nil.
func (v *Verifier) Failing() bool { return v != nil && v.keys.Load().failed }

// Verify returns the user of a valid token.
func (v *Verifier) Verify(ctx context.Context, token string) (User, error) {
	if len(token) > maxToken {
		return User{}, errors.New("the token is longer than 8 KiB")
	}
	signed, err := jose.ParseSignedCompact(token, []jose.SignatureAlgorithm{
		jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512, jose.ES256, jose.ES384, jose.ES512, jose.EdDSA,
	})
	if err != nil {
		return User{}, errors.New("the token is not a JWT with an RSA, ECDSA or EdDSA signature")
	}
	set := v.keys.Load()
	if age := time.Since(set.loaded); age > v.source.maxAge {
		set = v.reload(ctx, age > 2*v.source.maxAge) // an idle node must not trust a withdrawn key
	}
	payload, known := set.verify(signed)
	if payload == nil {
		if next := v.reload(ctx, true); next != set {
			set = next
			payload, known = set.verify(signed)
		}
	}
	switch {
	case ctx.Err() != nil, !known && set.failed:
		return User{}, ErrNoKeys
	case payload == nil:
		return User{}, errors.New("no key of the identity provider has signed the token")
	}
	return v.checkClaims(payload)
}

// verify returns the payload, or nil unless a key has signed it. known is false if no key matches the header.
// Keys and URLs in the header are ignored.
func (s *keySet) verify(signed *jose.JSONWebSignature) (payload []byte, known bool) {
	h := signed.Signatures[0].Header
	for _, k := range s.keys {
		if (k.KeyID == "" || h.KeyID == "" || k.KeyID == h.KeyID) && (k.Algorithm == "" || k.Algorithm == h.Algorithm) {
			known = true
			if payload, err := signed.Verify(k.Key); err == nil {
				return payload, true
			}
		}
	}
	return nil, known
}

func (v *Verifier) checkClaims(payload []byte) (User, error) {
	var c jwt.Claims
	var line bytes.Buffer
	switch now := time.Now(); {
	// Strict decoding rejects repeated names, about which the policy and a handler could disagree.
	case !utf8.Valid(payload) || json.Compact(&line, payload) != nil || strictjson.Unmarshal(payload, &c) != nil:
		return User{}, errors.New("the token's claims are malformed")
	case c.Issuer == "" || c.Issuer != v.issuer:
		return User{}, errors.New("the token is from another issuer")
	case v.audience == "" || !c.Audience.Contains(v.audience):
		return User{}, errors.New("the token is for another audience")
	case !now.Before(c.Expiry.Time()):
		return User{}, errors.New("the token has expired, or lacks the claim exp")
	case c.NotBefore.Time().After(now.Add(clockSkew)):
		return User{}, errors.New("the token is not valid yet")
	case c.Subject == "" || len(c.Subject) > maxSubject || strings.ContainsFunc(c.Subject, unicode.IsControl):
		return User{}, errors.New("the token needs a claim sub of 1 to 255 bytes without control characters")
	}
	return User{c.Subject, line.String(), c.Expiry.Time()}, nil
}

// reload starts a load unless one is running or has just ended, and returns the latest keys.
func (v *Verifier) reload(ctx context.Context, wait bool) *keySet {
	v.mu.Lock()
	if v.loading == nil && time.Since(v.keys.Load().loaded) >= minReload {
		v.loading = make(chan struct{})
		go v.load()
	}
	done := v.loading
	v.mu.Unlock()
	if wait && done != nil {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	return v.keys.Load()
}

func (v *Verifier) load() {
	keys, err := v.source.load()
	if err != nil {
		v.log.Warn().Err(err).Msg("cannot load the keys for users' tokens; keeping the previous ones")
		keys = v.keys.Load().keys
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.keys.Store(&keySet{keys, time.Now(), err != nil})
	close(v.loading)
	v.loading = nil
}
