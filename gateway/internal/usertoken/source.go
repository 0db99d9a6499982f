package usertoken

import (
	"context"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/meshnode/meshnode/internal/base/textfile"
)

const (
	fetchTimeout = 4 * time.Second
	maxDocument  = 1 << 20
)

// Source provides public keys, which are loaded again once they are older than maxAge.
type Source struct {
	load   func() ([]jose.JSONWebKey, error)
	maxAge time.Duration
}

// Check reports whether the keys can be loaded.
func (s Source) Check() error {
	_, err := s.load()
	return err
}

// File reads a JWKS, or public keys in PEM.
func File(path string) Source {
	return Source{maxAge: minReload, load: func() ([]jose.JSONWebKey, error) {
		text, err := textfile.Read(path)
		if err != nil {
			return nil, err
		}
		return parseKeys(text)
	}}
}

// URL fetches a JWKS. Here and in Discovery, a nil transport selects the default.
func URL(at string, transport http.RoundTripper) Source {
	return remote(transport, func(context.Context, *http.Client) (string, error) { return at, nil })
}

// Discovery fetches an issuer's keys by OpenID Connect Discovery.
func Discovery(issuer string, transport http.RoundTripper) Source {
	return remote(transport, func(ctx context.Context, client *http.Client) (string, error) {
		text, err := fetch(ctx, client, strings.TrimSuffix(issuer, "/")+"/.well-known/openid-configuration")
		if err != nil {
			return "", err
		}
		var provider struct {
			Issuer string `json:"issuer"`
			Keys   string `json:"jwks_uri"`
		}
		if json.Unmarshal(text, &provider) != nil || provider.Issuer != issuer {
			return "", fmt.Errorf("the discovery document names the issuer %.256q; want exactly %q", provider.Issuer, issuer)
		}
		return provider.Keys, nil
	})
}

// remote fetches the keys from the URL that locate returns.
func remote(transport http.RoundTripper, locate func(context.Context, *http.Client) (string, error)) Source {
	client := &http.Client{Transport: transport, CheckRedirect: func(r *http.Request, via []*http.Request) error {
		if len(via) > 3 {
			return errors.New("too many redirects")
		}
		return CheckURL(r.URL.String())
	}}
	return Source{maxAge: 5 * time.Minute, load: func() ([]jose.JSONWebKey, error) {
		ctx, cancel := context.WithTimeout(context.Background(), fetchTimeout)
		defer cancel()
		at, err := locate(ctx, client)
		if err != nil {
			return nil, err
		}
		text, err := fetch(ctx, client, at)
		if err != nil {
			return nil, err
		}
		return parseKeys(text)
	}}
}

// CheckURL rejects a URL at which an attacker on the network could replace the keys.
func CheckURL(text string) error {
	if !strings.HasPrefix(text, "https://") && !IsLoopback(text) {
		return fmt.Errorf("cannot fetch keys from %.256q; want an https URL, or a key file", text)
	}
	return nil
}

// IsLoopback reports whether a URL or an origin is on this machine.
func IsLoopback(text string) bool {
	u, err := url.Parse(text)
	return err == nil && (u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback())
}

func fetch(ctx context.Context, client *http.Client, at string) ([]byte, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, at, nil)
	if err = errors.Join(err, CheckURL(at)); err != nil {
		return nil, err
	}
	r.Close = true // the next fetch is minutes away
	resp, err := client.Do(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%.256s responds with the status %d", at, resp.StatusCode)
	}
	return io.ReadAll(io.LimitReader(resp.Body, maxDocument))
}

// parseKeys skips unusable keys, so that a provider can add new types.
func parseKeys(text []byte) (keys []jose.JSONWebKey, err error) {
	var set struct{ Keys []json.RawMessage }
	_ = json.Unmarshal(text, &set) // it may be PEM
	for _, raw := range set.Keys {
		if k := (jose.JSONWebKey{}); k.UnmarshalJSON(raw) == nil && mayVerify(raw) {
			keys = append(keys, k)
		}
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if k, err := x509.ParsePKIXPublicKey(block.Bytes); err == nil {
			keys = append(keys, jose.JSONWebKey{Key: k})
		}
	}
	keys = slices.DeleteFunc(keys, func(k jose.JSONWebKey) bool {
		r, isRSA := k.Key.(*rsa.PublicKey)
		return !k.IsPublic() || k.Use != "" && k.Use != "sig" || isRSA && r.N.BitLen() < 2048
	})
	if len(keys) == 0 {
		return nil, errors.New("no public signing key; want a JWKS or PEM blocks of the type PUBLIC KEY, with ECDSA, Ed25519, or RSA of at least 2,048 bits")
	}
	return keys, nil
}

// mayVerify reports whether a JWK has no key_ops, or has "verify" among them; see RFC 7517, section 4.3.
func mayVerify(jwk []byte) bool {
	var key struct {
		Operations []string `json:"key_ops"`
	}
	return json.Unmarshal(jwk, &key) == nil && (key.Operations == nil || slices.Contains(key.Operations, "verify"))
}

// DevIssuer is the issuer and the audience of the tokens of IssueDev.
const DevIssuer = "meshnode-dev"

// devKey is no secret, because a node that trusts it signs any claims for anybody. As it is fixed, tokens
// are valid on all nodes and after restarts.
func devKey() ed25519.PrivateKey { return ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)) }

// Dev provides the key of IssueDev.
func Dev() Source {
	return Source{maxAge: time.Hour, load: func() ([]jose.JSONWebKey, error) { return []jose.JSONWebKey{{Key: devKey().Public()}}, nil }}
}

// IssueDev signs claims for local development. Without exp, the token is valid for an hour.
func IssueDev(claims map[string]any) (string, error) {
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.EdDSA, Key: devKey()}, nil)
	if err != nil {
		return "", err
	}
	defaults := map[string]any{"iss": DevIssuer, "aud": DevIssuer, "exp": time.Now().Add(time.Hour).Unix()}
	return jwt.Signed(signer).Claims(defaults).Claims(claims).Serialize()
}
