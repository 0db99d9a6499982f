package mtls

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"

	"github.com/meshnode/meshnode/transport/certs"
	"github.com/meshnode/meshnode/transport/internal/connerr"
)

// checkNodeName returns an error unless leaf is a node certificate for name.
func checkNodeName(leaf *x509.Certificate, name string) error {
	names := certs.Names(leaf)
	switch {
	case slices.Contains(names, name):
		return checkNodeUsage(leaf)
	case len(names) == 0:
		return fmt.Errorf("%w: the certificate belongs to the client %.128q, so no node can use it; want a certificate for the node %q",
			connerr.ErrCertificateName, leaf.Subject.CommonName, name)
	}
	return fmt.Errorf("%w: it names %.256q, not %q", connerr.ErrCertificateName, names, name)
}

// checkNodeUsage returns an error if leaf is restricted to clients: it has a role other than
// "admin", or its extended key usages exclude serverAuth.
func checkNodeUsage(leaf *x509.Certificate) error {
	if role := certs.Role(leaf); role != "" && role != "admin" { // a node has admin rights
		return fmt.Errorf("%w: it is for clients with the role %s, not for nodes", connerr.ErrCertificateUse, role)
	}
	if slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageServerAuth) || slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageAny) {
		return nil
	}
	if len(leaf.ExtKeyUsage)+len(leaf.UnknownExtKeyUsage) == 0 {
		return nil // the certificate does not restrict its use
	}
	return fmt.Errorf("%w: it is for clients, not for nodes", connerr.ErrCertificateUse)
}

// verifyChain verifies leaf at the current time. Its errors wrap connerr.ErrCertificate.
func verifyChain(leaf *x509.Certificate, roots, intermediates *x509.CertPool, use x509.ExtKeyUsage) error {
	_, err := leaf.Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates, KeyUsages: []x509.ExtKeyUsage{use}})
	return chainError(err)
}

// Verify checks a node's certificate chain, leaf first, against the current time and CAs, but does
// not check its name or role. Errors wrap ErrCertificate, for example as ErrCertificateExpired or
// ErrUnknownCA. An empty chain is accepted.
func (t *TLS) Verify(chain []*x509.Certificate) error {
	if len(chain) == 0 {
		return nil
	}
	return verifyServer(chain, t.Own().CAs)
}

// verifyServer verifies a non-empty chain, leaf first, for use by a server.
func verifyServer(chain []*x509.Certificate, roots *x509.CertPool) error {
	pool := x509.NewCertPool()
	for _, c := range chain[1:] {
		pool.AddCert(c)
	}
	return verifyChain(chain[0], roots, pool, x509.ExtKeyUsageServerAuth)
}

// Valid verifies the process's own certificate against the current time and CAs. Like a handshake,
// it may reload the credentials first.
func (t *TLS) Valid() error { return verifyOwn(t.Own()) }

func verifyOwn(creds *Credentials) error {
	pool := x509.NewCertPool()
	for _, der := range creds.Certificate.Certificate[1:] {
		if c, err := x509.ParseCertificate(der); err == nil {
			pool.AddCert(c)
		}
	}
	return verifyChain(creds.Certificate.Leaf, creds.CAs, pool, x509.ExtKeyUsageAny)
}

// validate returns an error unless creds are complete and currently valid.
func validate(creds *Credentials) error {
	if creds.Certificate.Leaf == nil || creds.CAs == nil {
		return errors.New("transport: credentials without a parsed certificate or without CAs")
	}
	if err := verifyOwn(creds); err != nil {
		return fmt.Errorf("own certificate: %w", err)
	}
	return nil
}
