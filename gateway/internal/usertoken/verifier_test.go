package usertoken

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/rs/zerolog"
)

const (
	issuer = "https://id.example"
	claims = `{"iss":"https://id.example","aud":"app","sub":"alice","exp":9000000000}`
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func key(id string) *jose.JSONWebKey {
	return &jose.JSONWebKey{KeyID: id, Key: ed25519.NewKeyFromSeed(fmt.Appendf(nil, "%32s", id))}
}

func sign(alg jose.SignatureAlgorithm, key any, payload string, opts *jose.SignerOptions) string {
	return must(must(must(jose.NewSigner(jose.SigningKey{Algorithm: alg, Key: key}, opts)).Sign([]byte(payload))).CompactSerialize())
}

func jwks(keys ...jose.JSONWebKey) []byte { return must(json.Marshal(jose.JSONWebKeySet{Keys: keys})) }

func pemOf(public any) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: must(x509.MarshalPKIXPublicKey(public))})
}

func write(t *testing.T, path string, text []byte) Source {
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return File(path)
}

func TestForgedAndMisdirectedTokensAreRejected(t *testing.T) {
	private := must(rsa.GenerateKey(rand.Reader, 2048))
	public, encode := pemOf(private.Public()), base64.RawURLEncoding.EncodeToString
	v := New(issuer, "app", write(t, filepath.Join(t.TempDir(), "keys"), public), zerolog.Nop())
	with := func(from, to string) string {
		return sign(jose.RS256, private, strings.Replace(claims, from, to, 1), nil)
	}
	good := with(`"app"`, "[\"other\",\n\"app\"]")
	if user, err := v.Verify(t.Context(), good); err != nil || user.Subject != "alice" || user.Expires.Unix() != 9e9 || !strings.Contains(user.Claims, `["other","app"]`) {
		t.Fatal(user, err)
	}
	parts := strings.Split(good, ".")
	for name, token := range map[string]string{
		"alg none":               encode([]byte(`{"alg":"none"}`)) + "." + parts[1] + ".",
		"no signature":           parts[0] + "." + parts[1] + ".",
		"other claims":           parts[0] + "." + encode([]byte(claims)) + "." + parts[2],
		"public key as a secret": sign(jose.HS256, public, claims, nil),
		"key in the header":      sign(jose.EdDSA, key("x"), claims, &jose.SignerOptions{EmbedJWK: true}),
		"key of dev":             sign(jose.EdDSA, devKey(), claims, nil),
		"unknown extension":      sign(jose.RS256, private, claims, new(jose.SignerOptions).WithCritical("x")),
		"wrong audience":         with("app", "app2"),
		"no audience":            with("aud", "AUD"),
		"wrong issuer":           with("example", "example.evil"),
		"no issuer":              with("iss", "x"),
		"expired":                with("9000000000", fmt.Sprint(time.Now().Unix())),
		"no expiry":              with(`"exp"`, `"x"`),
		"not valid yet":          with("{", `{"nbf":8000000000,`),
		"no subject":             with("sub", "x"),
		"empty subject":          with("alice", ""),
		"numeric subject":        with(`"alice"`, "1"),
		"control character":      with("alice", `a\u0000`),
		"invalid UTF-8":          with("alice", "\xff"),
		"repeated claim":         with("{", `{"org":"a","org":"b",`),
		"too long":               with("{", "{"+strings.Repeat(" ", maxToken)),
	} {
		if _, err := v.Verify(t.Context(), token); err == nil || errors.Is(err, ErrNoKeys) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// provider is an identity provider with one key. It hangs while the key's id is empty.
type provider struct {
	issuer, keysAt string
	keyID          atomic.Value
	loads          atomic.Int64
}

func (p *provider) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	switch id, _ := p.keyID.Load().(string); {
	case id == "":
		<-r.Context().Done()
		return nil, r.Context().Err()
	case r.URL.Path == "/.well-known/openid-configuration":
		p.loads.Add(1)
		fmt.Fprintf(w, `{"issuer":%q,"jwks_uri":%q}`, p.issuer, p.keysAt)
	case r.URL.Path == "/moved":
		http.Redirect(w, r, "http://id.example/keys", http.StatusFound)
	default:
		must(w.Write(jwks(key(id).Public())))
	}
	return w.Result(), nil
}

func outcome(t *testing.T, v *Verifier, id string) string {
	if _, err := v.Verify(t.Context(), sign(jose.EdDSA, key(id), claims, nil)); errors.Is(err, ErrNoKeys) {
		return "unavailable"
	} else if err != nil {
		return "invalid"
	}
	return "valid"
}

func TestProviderFailsAndRotatesItsKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &provider{issuer: issuer, keysAt: issuer + "/keys"}
		v := New(issuer, "app", Discovery(issuer, p), zerolog.Nop())
		for _, step := range []struct {
			what                    string
			after                   time.Duration
			published, signed, want string
		}{
			{"down at the start", 0, "", "1", "unavailable"},
			{"recovered", minReload, "1", "1", "valid"},
			{"rotated", minReload, "2", "2", "valid"},
			{"previous key", 0, "2", "1", "invalid"},
			{"down, known key", time.Hour, "", "2", "valid"},
			{"down, new key", 0, "", "3", "unavailable"},
			{"withdrawn while idle", time.Hour, "3", "2", "invalid"},
			{"refreshed in the background", 6 * time.Minute, "3", "3", "valid"},
		} {
			p.keyID.Store(step.published)
			time.Sleep(step.after)
			if got := outcome(t, v, step.signed); got != step.want || v.Failing() != (step.published == "") {
				t.Errorf("%s: %s, failing: %v", step.what, got, v.Failing())
			}
		}
		if synctest.Wait(); p.loads.Swap(0) != 4 {
			t.Error("want four loads")
		}
		var flood sync.WaitGroup
		for i := range 300 {
			flood.Go(func() {
				time.Sleep(time.Duration(i%12) * time.Second)
				if outcome(t, v, fmt.Sprint("unknown", i)) != "invalid" || outcome(t, v, "3") != "valid" {
					t.Error("a flood of unknown key ids changes the outcomes")
				}
			})
		}
		if flood.Wait(); p.loads.Load() != 2 {
			t.Errorf("%d loads in a flood of 11 s", p.loads.Load())
		}
	})
}

func TestUnsafeKeysAreNotLoaded(t *testing.T) {
	for _, p := range []*provider{{issuer: "https://other", keysAt: issuer}, {issuer: issuer, keysAt: "http://id.example"}, {issuer: issuer, keysAt: issuer + "/moved"}} {
		if p.keyID.Store("1"); Discovery(issuer, p).Check() == nil {
			t.Errorf("loaded the keys of %s from %s", p.issuer, p.keysAt)
		}
	}
	for name, k := range map[string]jose.JSONWebKey{
		"private": *key("1"), "symmetric": {Key: make([]byte, 32)}, "encryption": {Key: devKey().Public(), Use: "enc"},
		"short": {Key: must(rsa.GenerateKey(rand.Reader, 1024)).Public()},
	} {
		if _, err := parseKeys(jwks(k)); err == nil {
			t.Errorf("loaded a %s key", name)
		}
	}
}

func TestKeyFileIsReloaded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "keys")
		v := New(issuer, "app", File(path), zerolog.Nop())
		var got []string
		for _, text := range [][]byte{jwks(key("1").Public()), []byte("damaged"), pemOf(key("2").Public().Key)} {
			write(t, path, text)
			time.Sleep(time.Minute)
			got = append(got, outcome(t, v, "1"), outcome(t, v, "2"))
		}
		if fmt.Sprint(got) != "[valid invalid valid unavailable invalid valid]" {
			t.Error(got)
		}
	})
}
