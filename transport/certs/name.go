package certs

import (
	"crypto/x509"
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// maxName is the maximum length of a node or client name, in bytes.
const maxName = 128

// scheme is the URI scheme of node names that are not DNS names.
const scheme = "meshnode"

// Names returns the node names in a certificate: its DNS names, followed by the names in its URIs.
// A name that is not a valid DNS name is stored as the URI "meshnode:" plus the percent-encoded
// name. Names are case-sensitive, a wildcard matches only itself, and the common name is ignored.
func Names(node *x509.Certificate) []string {
	names := append([]string(nil), node.DNSNames...)
	for _, uri := range node.URIs {
		name, err := url.PathUnescape(uri.Opaque)
		if uri.Scheme == scheme && err == nil && nameURI(name).String() == uri.String() {
			names = append(names, name)
		}
	}
	return names
}

// Subject returns the name of an external client: the certificate's common name or else its first
// DNS name, non-role URI or e-mail address, in that order. It is empty if there is none. Use [Names]
// to identify nodes.
func Subject(client *x509.Certificate) string {
	uri := slices.IndexFunc(client.URIs, func(u *url.URL) bool { return u.Scheme != roleScheme })
	switch {
	case client.Subject.CommonName != "":
		return client.Subject.CommonName
	case len(client.DNSNames) > 0:
		return client.DNSNames[0]
	case uri >= 0:
		return client.URIs[uri].String()
	case len(client.EmailAddresses) > 0:
		return client.EmailAddresses[0]
	}
	return ""
}

// nameURI returns the canonical URI of a node name.
func nameURI(name string) *url.URL {
	return &url.URL{Scheme: scheme, Opaque: url.PathEscape(name)}
}

// checkName returns an error unless name is a valid node or client name.
func checkName(name string) error {
	ok := len(name) > 0 && len(name) <= maxName
	for i := range len(name) {
		ok = ok && name[i] > ' ' && name[i] <= '~' && name[i] != '/'
	}
	if !ok {
		return fmt.Errorf("certs: node name %q; want 1 to %d printable ASCII characters without spaces and slashes", name, maxName)
	}
	return nil
}

// isDNSName reports whether name can be stored as a DNS name in a certificate.
func isDNSName(name string) bool {
	for label := range strings.SplitSeq(name, ".") {
		if label == "" || len(label) > 63 || label[0] == '-' || label[len(label)-1] == '-' {
			return false
		}
		for i := range len(label) {
			c := label[i] | 0x20
			if !(c >= 'a' && c <= 'z' || c >= '0' && c <= '9' && label[i] == c || label[i] == '-' || label[i] == '_') {
				return false
			}
		}
	}
	return true
}

// roleScheme is the scheme of the URI that holds a client's role, as in "meshnode-role:admin".
const roleScheme = "meshnode-role"

// RoleURI returns the URI that gives a client's certificate a role.
func RoleURI(role string) *url.URL { return &url.URL{Scheme: roleScheme, Opaque: role} }

// roles returns the role names, from least to most privileged.
func roles() []string { return []string{"read", "call", "admin"} }

// Role returns the role in a certificate's URI "meshnode-role:ROLE": "read", "call" or "admin". It
// is empty if there is no such URI. Of several roles the lowest applies, and an unknown role counts
// as "read", so that a mistake never grants more than was intended.
func Role(client *x509.Certificate) string {
	var ranks []int
	for _, uri := range client.URIs {
		if uri.Scheme == roleScheme {
			ranks = append(ranks, max(slices.Index(roles(), uri.Opaque), 0))
		}
	}
	if len(ranks) == 0 {
		return ""
	}
	return roles()[slices.Min(ranks)]
}
