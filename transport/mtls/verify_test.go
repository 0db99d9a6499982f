package mtls

import (
	"crypto/x509"
	"errors"
	"net/url"
	"testing"

	"github.com/meshnode/meshnode/transport/internal/connerr"
)

// A member is admin, so a certificate with a lower role must not work for a node.
func TestNodeCertificateNeedsAdminRole(t *testing.T) {
	for role, want := range map[string]error{"read": connerr.ErrCertificateUse, "call": connerr.ErrCertificateUse, "admin": nil} {
		leaf := &x509.Certificate{DNSNames: []string{"a"}, URIs: []*url.URL{{Scheme: "meshnode-role", Opaque: role}}}
		if err := new(TLS).checkNodeName(leaf, "a"); !errors.Is(err, want) {
			t.Errorf("role %s: %v, want %v", role, err, want)
		}
	}
}
