package certs

import (
	"crypto/x509"
	"slices"
)

// roleScheme is the scheme of the URI that holds a client's role, as in "meshnode-role:admin".
const roleScheme = "meshnode-role"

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
