package certs

import (
	"crypto/x509"
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// maxName is the largest length of a node name, in bytes.
const maxName = 128

// scheme is the URI scheme of node names that are not DNS names.
const scheme = "meshnode"

// Names returns the names of nodes that a certificate contains, in its order. These are its DNS
// names, unchanged, followed by the names in its URIs. A name that cannot be a DNS name is stored,
// percent-encoded, in a URI after "meshnode:". Names are case-sensitive, a wildcard matches only
// itself, and the common name is ignored.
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

// Subject returns the name of a client from outside the mesh, taken from its certificate. This is
// the common name or, if there is none, the first of its DNS names, URIs and e-mail addresses. It
// is empty if there is none of these. Subject does not identify nodes; see Names.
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

// nameURI returns the only valid URI for a node name.
func nameURI(name string) *url.URL {
	return &url.URL{Scheme: scheme, Opaque: url.PathEscape(name)}
}

// checkName returns an error if no node can have that name.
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

// isDNSName reports whether other programs also accept name as a DNS name.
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
