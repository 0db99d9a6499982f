// Package testca issues TLS credentials for the tests of the transport packages.
package testca

import (
	"crypto/tls"
	"crypto/x509"
	"testing"
	"time"

	"github.com/meshnode/meshnode/transport/certs"
	"github.com/meshnode/meshnode/transport/mtls"
)

// CA is a certificate authority.
type CA struct{ *certs.Authority }

// New returns a CA with a new key.
func New(t testing.TB) *CA {
	t.Helper()
	a, err := certs.NewAuthority(certs.AuthorityOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return &CA{a}
}

// Credentials issues credentials that are valid for an hour to the node called name. They trust the
// given CAs, or ca if there are none.
func (ca *CA) Credentials(t testing.TB, name string, trusted ...*CA) *mtls.Credentials {
	t.Helper()
	pair, err := ca.IssueNode(name, time.Hour)
	return ca.Parse(t, pair, err, trusted...)
}

// Parse is like Credentials for the results of one of ca's Issue methods.
func (ca *CA) Parse(t testing.TB, pair *certs.Pair, err error, trusted ...*CA) *mtls.Credentials {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	if len(trusted) == 0 {
		trusted = []*CA{ca}
	}
	creds := &mtls.Credentials{CAs: x509.NewCertPool()}
	for _, one := range trusted {
		creds.CAs.AppendCertsFromPEM(one.Pair().Cert)
	}
	if creds.Certificate, err = tls.X509KeyPair(pair.Cert, pair.Key); err != nil {
		t.Fatal(err)
	}
	return creds
}

// TLS returns a TLS that always uses creds.
func TLS(t testing.TB, creds *mtls.Credentials) *mtls.TLS {
	t.Helper()
	x, err := mtls.New(mtls.Config{Load: func() (*mtls.Credentials, error) { return creds, nil }})
	if err != nil {
		t.Fatal(err)
	}
	return x
}

// Unchecked is like TLS for credentials that NewTLS would reject. It overwrites valid ones after
// they have been checked.
func Unchecked(t testing.TB, creds *mtls.Credentials) *mtls.TLS {
	t.Helper()
	valid := New(t).Credentials(t, "placeholder")
	x := TLS(t, valid)
	*valid = *creds
	return x
}
