//go:build process && linux

package entityfixture

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/meshnode/meshnode/tests/fixture"
)

// Users returns the tokens of alice, bob and carol, and the flags with which a node accepts them under the rules of a
// policy file.
func Users(t *testing.T, rules string) (tokens map[string]string, flags []string) {
	t.Helper()
	const issuer, audience = "https://login.example", "rooms"
	public, private, err := ed25519.GenerateKey(nil)
	fixture.Must(t, err)
	der, err := x509.MarshalPKIXPublicKey(public)
	fixture.Must(t, err)
	keys, policy := filepath.Join(t.TempDir(), "keys.pem"), filepath.Join(t.TempDir(), "policy.yaml")
	fixture.Must(t, os.WriteFile(keys, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}), 0o600))
	fixture.Must(t, os.WriteFile(policy, []byte(rules), 0o600))
	tokens, encode := map[string]string{}, base64.RawURLEncoding.EncodeToString
	for _, user := range []string{"alice", "bob", "carol"} {
		claims := map[string]any{"iss": issuer, "aud": audience, "sub": user, "exp": time.Now().Add(time.Hour).Unix(), "orgs": []string{"a", "b"}}
		signed := encode([]byte(`{"alg":"EdDSA"}`)) + "." + encode(fixture.EncodeJSON(claims))
		tokens[user] = signed + "." + encode(ed25519.Sign(private, []byte(signed)))
	}
	return tokens, []string{"--jwt-issuer", issuer + " keys=" + keys, "--jwt-audience", audience, "--policy", policy}
}
