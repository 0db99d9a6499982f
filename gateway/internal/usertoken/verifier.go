// Package usertoken verifies the JWTs of end users against the public keys of their identity providers.
//
// Requests drive the loading of keys, so a Verifier needs no lifecycle, and a provider that is down does
// not delay a node's start. No error quotes any part of a token: all are safe to log and to return.
package usertoken

import (
	"bytes"
	"context"
	"crypto"
	"crypto/rsa"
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
	maxToken   = 16 << 10    // Entra ID lists up to 200 groups, in about 12 KB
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

// Failing reports whether the latest load of the keys has failed.
func (v *Verifier) Failing() bool { return v.keys.Load().failed }

// Verify returns the user of a valid token.
func (v *Verifier) Verify(ctx context.Context, token string) (User, error) {
	if len(token) > maxToken {
		return User{}, errors.New("the token is longer than 16 KiB")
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
	payload, known := set.verify(signed, token)
	if payload == nil {
		if next := v.reload(ctx, true); next != set {
			set = next
			payload, known = set.verify(signed, token)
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
func (s *keySet) verify(signed *jose.JSONWebSignature, token string) (payload []byte, known bool) {
	h := signed.Signatures[0].Header
	for _, k := range s.keys {
		if (k.KeyID == "" || h.KeyID == "" || k.KeyID == h.KeyID) && (k.Algorithm == "" || k.Algorithm == h.Algorithm) {
			known = true
			if payload, err := signed.Verify(k.Key); err == nil && hasExactSalt(k.Key, &signed.Signatures[0], token) {
				return payload, true
			}
		}
	}
	return nil, known
}

// hasExactSalt returns false for a signature of RSA-PSS whose salt is not as long as its hash. RFC 7518, section 3.5,
// demands that, but package jose accepts any length.
func hasExactSalt(key any, signature *jose.Signature, token string) bool {
	hash, isPSS := map[string]crypto.Hash{"PS256": crypto.SHA256, "PS384": crypto.SHA384, "PS512": crypto.SHA512}[signature.Header.Algorithm]
	public, isRSA := key.(*rsa.PublicKey)
	if !isPSS || !isRSA {
		return true
	}
	digest := hash.New()
	digest.Write([]byte(token[:max(strings.LastIndex(token, "."), 0)]))
	return rsa.VerifyPSS(public, hash, digest.Sum(nil), signature.Signature, &rsa.PSSOptions{SaltLength: rsa.PSSSaltLengthEqualsHash}) == nil
}

// checkedClaims are those that a Verifier reads.
type checkedClaims struct {
	jwt.Claims
	ClientID        any `json:"client_id"`
	AuthorizedParty any `json:"azp"`
}

// isFor reports whether the token is meant for an audience. Some providers name no audience, but only the client that
// has asked for the token: Cognito in client_id, and Clerk in azp. If there is an audience, the client does not count,
// because it may also hold tokens for other APIs.
func (c *checkedClaims) isFor(audience string) bool {
	if len(c.Audience) > 0 {
		return c.Audience.Contains(audience)
	}
	return c.ClientID == audience || c.ClientID == nil && c.AuthorizedParty == audience
}

func (v *Verifier) checkClaims(payload []byte) (User, error) {
	var c checkedClaims
	var line bytes.Buffer
	switch now := time.Now(); {
	// Strict decoding rejects repeated names, about which the policy and a handler could disagree.
	case !utf8.Valid(payload) || json.Compact(&line, payload) != nil || strictjson.Unmarshal(payload, &c) != nil:
		return User{}, errors.New("the token's claims are malformed")
	case c.Issuer == "" || c.Issuer != v.issuer:
		return User{}, errors.New("the token is from another issuer")
	case v.audience == "" || !c.isFor(v.audience):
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
