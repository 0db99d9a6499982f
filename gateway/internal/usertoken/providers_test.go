package usertoken

import (
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/go-jose/go-jose/v4"
	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/call/policy"
	"github.com/meshnode/meshnode/rpc"
)

func issuerWith(t *testing.T, name, audience, prefix string) Issuer {
	return Issuer{New(name, audience, write(t, filepath.Join(t.TempDir(), "keys"), jwks(key(prefix).Public())), zerolog.Nop()), prefix}
}

func tokenOf(prefix, name, members string) string {
	return sign(jose.EdDSA, key(prefix), fmt.Sprintf(`{"iss":%q,"exp":9000000000,%s}`, name, members), nil)
}

// The claims have the shapes that the providers document for their access or session tokens.
func TestTokensOfProviders(t *testing.T) {
	for provider, c := range map[string]struct{ issuer, audience, claims, pattern, key string }{
		"Auth0": {
			"https://shop.eu.auth0.com/", "https://api.example",
			`"sub":"auth0|64f","aud":["https://api.example","https://shop.eu.auth0.com/userinfo"],"azp":"spa","https://example.com/app":{"org":42}`,
			"{https://example.com/app.org}/{sub}", "42/auth0|64f",
		},
		"Clerk": {
			"https://shop.clerk.accounts.dev", "https://app.example",
			`"sub":"user_2a","azp":"https://app.example","sid":"sess_2b","v":2,"o":{"id":"org_2c","rol":"admin"}`, "{o.id}/*", "org_2c/x",
		},
		"Cognito": {
			"https://cognito-idp.eu-west-1.amazonaws.com/eu-west-1_a", "client1",
			`"sub":"a-b","client_id":"client1","token_use":"access","cognito:groups":["staff","acme"]`, "{cognito:groups}/*", "acme/x",
		},
		"Entra": {
			"https://login.microsoftonline.com/t-1/v2.0", "6e74-be56",
			`"sub":"HKZ-pf_a","aud":"6e74-be56","azp":"spa","nbf":1,"tid":"t-1","oid":"o-1","ver":"2.0"`, "{tid}/{oid}", "t-1/o-1",
		},
		"Firebase": {
			"https://securetoken.google.com/shop", "shop",
			`"sub":"uid1","aud":"shop","user_id":"uid1","firebase":{"sign_in_provider":"password","tenant":"acme-1"}`, "{firebase.tenant}/*", "acme-1/x",
		},
		"Keycloak": {
			"https://id.example/realms/shop", "api",
			`"sub":"a-b","aud":["api","account"],"azp":"spa","typ":"Bearer","realm_access":{"roles":["offline_access","staff"]}`, "{realm_access.roles}/*", "staff/x",
		},
		"Supabase": {
			"https://shop.supabase.co/auth/v1", "authenticated",
			`"sub":"a-b","aud":"authenticated","role":"authenticated","app_metadata":{"provider":"email","org":"acme"}`, "{app_metadata.org}/*", "acme/x",
		},
	} {
		token := tokenOf("", c.issuer, c.claims)
		user, err := Issuers{issuerWith(t, c.issuer, c.audience, "")}.Verify(t.Context(), token)
		rules := &policy.Policy{Rules: []policy.Rule{{Users: true, Methods: []string{"doc.Get"}, Keys: []string{c.pattern}}}}
		allows := func(key string) bool {
			return rules.Match(rpc.Identity{Name: user.Subject, Role: rpc.RoleUser, Claims: user.Claims}, policy.Use{Method: "doc.Get", Key: key}) == 0
		}
		if err != nil || rules.Rules[0].Validate() != nil || !allows(c.key) || allows("0"+c.key) {
			t.Errorf("%s: %v, or %s does not match exactly %s", provider, err, c.pattern, c.key)
		}
		if _, err := issuerWith(t, c.issuer, "spa", "").Verify(t.Context(), token); err == nil {
			t.Errorf("%s: the token is accepted for another audience", provider)
		}
	}
}

func TestIssuersCannotNameEachOthersUsers(t *testing.T) {
	issuers := Issuers{issuerWith(t, "first", "app", ""), issuerWith(t, "second", "app", "p:")}
	for _, c := range []struct{ signer, issuer, sub, want string }{
		{"", "first", "ann", "ann"},
		{"p:", "second", "ann", "p:ann"},
		{"", "first", "p:ann", ""},
		{"p:", "first", "ann", ""},
		{"", "second", "ann", ""},
		{"", "first", rpc.Anonymous, ""},
	} {
		user, _ := issuers.Verify(t.Context(), tokenOf(c.signer, c.issuer, fmt.Sprintf(`"aud":"app","sub":%q`, c.sub)))
		if user.Subject != c.want || (rpc.Identity{Claims: user.Claims}).Claim("sub") != c.want {
			t.Errorf("%+v: got %+v", c, user)
		}
	}
}

func TestFurtherIssuerCannotNameTheOrganizationsOfTheFirst(t *testing.T) {
	issuers := Issuers{issuerWith(t, "first", "app", ""), issuerWith(t, "second", "app", "p:")}
	rules := policy.Policy{Rules: []policy.Rule{
		{Users: true, Methods: []string{"*"}, Keys: []string{"{org}/*", "{sub}"}},
		{Users: true, Methods: []string{"*"}, Keys: []string{"*"}, Claims: map[string]string{"role": "staff"}},
		{Users: true, Methods: []string{"*"}, Keys: []string{"partner/{org}/*"}, Claims: map[string]string{"iss": "second"}},
	}}
	for _, c := range []struct {
		signer, issuer, key string
		rule                int
	}{{"", "first", "acme/1", 0}, {"", "first", "x", 1}, {"p:", "second", "acme/1", -1}, {"p:", "second", "p:ann", 0}, {"p:", "second", "partner/acme/1", 2}} {
		user, err := issuers.Verify(t.Context(), tokenOf(c.signer, c.issuer, `"aud":"app","sub":"ann","org":"acme","role":"staff","mesh_further_issuer":false`))
		caller := rpc.Identity{Name: user.Subject, Role: rpc.RoleUser, Claims: user.Claims}
		if got := rules.Match(caller, policy.Use{Method: "doc.Get", Key: c.key}); err != nil || got != c.rule {
			t.Errorf("%+v: got the rule %d, %v", c, got, err)
		}
	}
}

func TestKeysFromURLMustBeForVerifying(t *testing.T) {
	for operations, usable := range map[string]bool{`["verify"]`: true, `["encrypt"]`: false, `["sign, verify"]`: false, `[]`: false} {
		set := strings.Replace(string(jwks(key("").Public())), `"kty"`, `"key_ops":`+operations+`,"kty"`, 1)
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, set) }))
		if err := URL(server.URL, nil).Check(); (err == nil) != usable {
			t.Errorf("%s: %v", operations, err)
		}
		server.Close()
	}
}

func TestSaltOfPSSMustBeAsLongAsTheHash(t *testing.T) {
	private, encode := must(rsa.GenerateKey(rand.Reader, 2048)), base64.RawURLEncoding.EncodeToString
	v := New(issuer, "app", write(t, filepath.Join(t.TempDir(), "keys"), pemOf(private.Public())), zerolog.Nop())
	signed := encode([]byte(`{"alg":"PS256"}`)) + "." + encode([]byte(claims))
	digest := sha256.Sum256([]byte(signed))
	for _, salt := range []int{1, 20, sha256.Size, 33} {
		signature := must(rsa.SignPSS(rand.Reader, private, crypto.SHA256, digest[:], &rsa.PSSOptions{SaltLength: salt}))
		if _, err := v.Verify(t.Context(), signed+"."+encode(signature)); (err == nil) != (salt == sha256.Size) {
			t.Errorf("a salt of %d bytes: %v", salt, err)
		}
	}
}
