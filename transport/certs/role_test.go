package certs

import (
	"crypto/x509"
	"net/url"
	"strings"
	"testing"
)

func TestRole(t *testing.T) {
	for uris, want := range map[string]string{
		"":                                       "",
		"meshnode:admin spiffe://example/admin":  "",
		"meshnode-role:admin":                    "admin",
		"meshnode-role:admin meshnode-role:call": "call",
		"meshnode-role:root":                     "read",
		"meshnode-role://admin":                  "read",
	} {
		cert := new(x509.Certificate)
		for text := range strings.FieldsSeq(uris) {
			uri, err := url.Parse(text)
			if err != nil {
				t.Fatal(err)
			}
			cert.URIs = append(cert.URIs, uri)
		}
		if got := Role(cert); got != want || strings.HasPrefix(Subject(cert), roleScheme) {
			t.Errorf("%q: role %q, subject %q; want role %q", uris, got, Subject(cert), want)
		}
	}
	if _, err := authority(t).IssueClientWithRole("ops", "root", DefaultValid); err == nil {
		t.Error("issued a certificate with an unknown role")
	}
}
