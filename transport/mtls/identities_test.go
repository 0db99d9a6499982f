package mtls

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"net/url"
	"strings"
	"testing"
)

func TestRoleOfACertificate(t *testing.T) {
	own := &TLS{cfg: Config{Identities: map[string]string{
		"shop.example": "node", "*.shop.example": "node", "spiffe://example/shop": "node", "cn:operator": "admin", "viewer.example": "read",
	}}}
	uri := func(text string) []*url.URL {
		parsed, _ := url.Parse(text)
		return []*url.URL{parsed}
	}
	for name, test := range map[string]struct {
		leaf x509.Certificate
		want string // empty: refused
	}{
		"a DNS name":                      {x509.Certificate{DNSNames: []string{"other", "shop.example"}}, "node"},
		"a URI":                           {x509.Certificate{URIs: uri("spiffe://example/shop")}, "node"},
		"a common name":                   {x509.Certificate{Subject: pkix.Name{CommonName: "operator"}}, "admin"},
		"several":                         {x509.Certificate{DNSNames: []string{"shop.example", "viewer.example"}}, "read"},
		"a name below the wildcard":       {x509.Certificate{DNSNames: []string{"a.shop.example"}}, ""},
		"a wider wildcard":                {x509.Certificate{DNSNames: []string{"*.example"}}, ""},
		"a role of its own":               {x509.Certificate{URIs: uri("meshnode-role:admin")}, ""},
		"a common name like a DNS one":    {x509.Certificate{Subject: pkix.Name{CommonName: "shop.example"}}, ""},
		"a DNS name like a URI":           {x509.Certificate{DNSNames: []string{"spiffe://example/shop", "cn:operator"}}, ""},
		"a URI like a common name":        {x509.Certificate{URIs: uri("cn:operator")}, ""},
		"a SPIFFE ID as a second URI":     {x509.Certificate{URIs: append(uri("spiffe://example/other"), uri("spiffe://example/shop")...)}, ""},
		"a SPIFFE ID of a CA":             {x509.Certificate{URIs: uri("spiffe://example/shop"), IsCA: true}, ""},
		"a SPIFFE ID that may sign":       {x509.Certificate{URIs: uri("spiffe://example/shop"), KeyUsage: x509.KeyUsageCertSign}, ""},
		"an invalid SVID with a DNS name": {x509.Certificate{URIs: uri("spiffe://example/shop"), IsCA: true, DNSNames: []string{"shop.example"}}, ""},
		"unlisted SPIFFE IDs":             {x509.Certificate{URIs: append(uri("spiffe://example/a"), uri("spiffe://example/b")...), DNSNames: []string{"shop.example"}}, "node"},
		"a URI like a DNS name":           {x509.Certificate{URIs: uri("shop.example")}, ""},
	} {
		if _, role, err := Identify(own, &test.leaf); role != test.want || (err != nil) != (role == "") {
			t.Errorf("%s: got %q, %v; want %q", name, role, err, test.want)
		}
		if err := own.checkNodeName(&test.leaf, "any"); (err == nil) != (test.want == nodeRole) {
			t.Errorf("%s, for a node: %v", name, err)
		}
	}
}

func TestInvalidIdentitiesAreRefused(t *testing.T) {
	for _, identities := range []map[string]string{{}, {"a": "admin"}, {"a": "node", "b": "root"}, {"a": "node", "cn:": "read"}} {
		if checkIdentities(identities) == nil {
			t.Errorf("%v was accepted", identities)
		}
	}
}

func TestSharedCertificateNeedsTheUsageForClients(t *testing.T) {
	own := &TLS{cfg: Config{Identities: map[string]string{"shop.example": "node"}}}
	leaf := &x509.Certificate{DNSNames: []string{"shop.example"}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}
	if err := own.checkOwn(leaf, "a"); err == nil || !strings.Contains(err.Error(), "clientAuth") {
		t.Errorf("got %v", err)
	}
}

func TestCallerIsKnownByTheIdentityThatMatches(t *testing.T) {
	own := &TLS{cfg: Config{Identities: map[string]string{"web.example": "call"}}}
	leaf := &x509.Certificate{Subject: pkix.Name{CommonName: "billing.example"}, DNSNames: []string{"web-7f9.example", "web.example"}}
	if name, _, _ := Identify(own, leaf); name != "web.example" {
		t.Errorf("got %q", name)
	}
}
