//go:build process && linux

package sdk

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

const sdkUserPolicy = `rules:
  - role: user
    methods: [room.Caller, room.Publish, room.Emit, room.Here, room.WatchEvents]
  - callers: ["app@*"]
    methods: [room.Publish]
`

const sdkAdminToken = "the-token-of-an-admin"

// sdkUsers returns tokens by user, and the flags with which a node accepts them.
func sdkUsers(t *testing.T) (tokens object, flags []string) {
	t.Helper()
	const issuer, audience = "https://login.example", "rooms"
	public, private, err := ed25519.GenerateKey(nil)
	fixture.Must(t, err)
	der, err := x509.MarshalPKIXPublicKey(public)
	fixture.Must(t, err)
	keys, policy := filepath.Join(t.TempDir(), "keys.pem"), filepath.Join(t.TempDir(), "policy.yaml")
	fixture.Must(t, os.WriteFile(keys, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}), 0o600))
	fixture.Must(t, os.WriteFile(policy, []byte(sdkUserPolicy), 0o600))
	tokens, encode := object{}, base64.RawURLEncoding.EncodeToString
	for _, user := range []string{"alice", "bob", "carol"} {
		claims := object{"iss": issuer, "aud": audience, "sub": user, "exp": time.Now().Add(time.Hour).Unix(), "orgs": []string{"a", "b"}}
		signed := encode([]byte(`{"alg":"EdDSA"}`)) + "." + encode(fixture.EncodeJSON(claims))
		tokens[user] = signed + "." + encode(ed25519.Sign(private, []byte(signed)))
	}
	return tokens, []string{"--jwt-issuer", issuer + " keys=" + keys, "--jwt-audience", audience, "--policy", policy}
}

func TestSDKUsers(t *testing.T) {
	fixture.ForEachSDK(t, func(t *testing.T, s fixture.SDK) {
		tokens, flags := sdkUsers(t)
		file := filepath.Join(t.TempDir(), "tokens")
		fixture.Must(t, os.WriteFile(file, []byte("admin ops "+sdkAdminToken), 0o600))
		flags = append(flags, "--http-token", "@"+file)
		client, d := startSDKNode(t, "builtin", s.Command(t, "conformance/room"), flags...).client(), startDriver(t, s)
		client["users"] = tokens
		client["token"] = sdkAdminToken
		for _, c := range loadCases[nodeCase](t, "users") {
			t.Run(c.Name, func(t *testing.T) { d.run(t, client, c.Steps) })
		}
	})
}
