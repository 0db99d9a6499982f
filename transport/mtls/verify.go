package mtls

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
)

// allowsUsage reports whether the extended key usages of leaf, if it has any, include usage.
func allowsUsage(leaf *x509.Certificate, usage x509.ExtKeyUsage) bool {
	isUnrestricted := len(leaf.ExtKeyUsage)+len(leaf.UnknownExtKeyUsage) == 0
	return isUnrestricted || slices.Contains(leaf.ExtKeyUsage, usage) || slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageAny)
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
