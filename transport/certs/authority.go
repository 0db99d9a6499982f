package certs

import (
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"slices"
	"time"
)

// Defaults for authorities and the certificates that they issue. Validity is counted from the time
// of issue.
const (
	DefaultAuthorityName  = "meshnode development CA" // common name
	DefaultAuthorityValid = 5 * 365 * 24 * time.Hour
	DefaultValid          = 365 * 24 * time.Hour // for nodes and clients
)

// backdate is subtracted from a certificate's NotBefore, to allow for clock skew.
const backdate = 5 * time.Minute

// Authority is a certificate authority that issues certificates to nodes and clients.
//
// Invariant: cert is a CA certificate, and key is its private key.
type Authority struct {
	cert *x509.Certificate
	key  crypto.Signer
	pair *Pair
}

// AuthorityOptions configure a new authority. The zero value is ready to use.
type AuthorityOptions struct {
	Name  string        // common name; empty means DefaultAuthorityName
	Valid time.Duration // from now; 0 means DefaultAuthorityValid
}

// NewAuthority creates an authority with a new key (ECDSA P-256).
func NewAuthority(o AuthorityOptions) (*Authority, error) {
	now := time.Now()
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: cmp.Or(o.Name, DefaultAuthorityName)},
		NotBefore: now.Add(-backdate), NotAfter: now.Add(cmp.Or(o.Valid, DefaultAuthorityValid)),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true,
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("certs: %w", err)
	}
	pair, err := sign(template, template, key, key)
	if err != nil {
		return nil, err
	}
	return LoadAuthority(pair)
}

// LoadAuthority returns the authority with the certificate and key in p. It fails unless they match
// and the certificate is that of a CA that may sign certificates.
func LoadAuthority(p *Pair) (*Authority, error) {
	cert, key, err := p.parse()
	if err != nil {
		return nil, err
	}
	if !cert.IsCA || cert.KeyUsage != 0 && cert.KeyUsage&x509.KeyUsageCertSign == 0 {
		return nil, errors.New("certs: not a CA certificate: it may not sign other certificates")
	}
	return &Authority{cert: cert, key: key, pair: p}, nil
}

// Pair returns the authority's own certificate and key. Anyone who has the key can issue node
// certificates. Nodes need only the certificate.
func (a *Authority) Pair() *Pair { return a.pair }

// NotAfter returns when the authority expires. The certificates that it issues expire no later.
func (a *Authority) NotAfter() time.Time { return a.cert.NotAfter }

// IssueNode issues a certificate and a new key for the node called name. The certificate is
// backdated by five minutes, and expires after valid or with the authority, whichever is earlier.
func (a *Authority) IssueNode(name string, valid time.Duration) (*Pair, error) {
	now := time.Now()
	return a.IssueNodeAt(name, now.Add(-backdate), now.Add(valid))
}

// IssueNodeAt is like IssueNode with an explicit validity period, which is truncated to the
// authority's expiry.
func (a *Authority) IssueNodeAt(name string, from, to time.Time) (*Pair, error) {
	if err := checkName(name); err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: from, NotAfter: to,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	if isDNSName(name) {
		template.DNSNames = []string{name}
	} else {
		template.URIs = []*url.URL{nameURI(name)}
	}
	return a.issue(template)
}

// IssueClient is IssueClientWithRole with the role "call".
func (a *Authority) IssueClient(name string, valid time.Duration) (*Pair, error) {
	return a.IssueClientWithRole(name, "call", valid)
}

// IssueClientWithRole is like IssueNode for an external client with the role "read", "call" or
// "admin". name becomes the common name (see [Subject]). A node cannot use the certificate.
func (a *Authority) IssueClientWithRole(name, role string, valid time.Duration) (*Pair, error) {
	if err := checkName(name); err != nil {
		return nil, err
	}
	if !slices.Contains(roles(), role) {
		return nil, fmt.Errorf("certs: role %q; want one of %v", role, roles())
	}
	now := time.Now()
	return a.issue(&x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: now.Add(-backdate), NotAfter: now.Add(valid),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
		URIs:        []*url.URL{RoleURI(role)},
	})
}

func (a *Authority) issue(template *x509.Certificate) (*Pair, error) {
	template.KeyUsage = x509.KeyUsageDigitalSignature
	template.BasicConstraintsValid = true
	if template.NotAfter.After(a.cert.NotAfter) {
		template.NotAfter = a.cert.NotAfter
	}
	if !template.NotBefore.Before(template.NotAfter) {
		return nil, fmt.Errorf("certs: empty validity period: expires at %v but starts at %v",
			template.NotAfter.Format(time.RFC3339), template.NotBefore.Format(time.RFC3339))
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("certs: %w", err)
	}
	return sign(template, a.cert, key, a.key)
}

// sign creates a certificate for key, signed by parent with parentKey.
func sign(template, parent *x509.Certificate, key *ecdsa.PrivateKey, parentKey crypto.Signer) (*Pair, error) {
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return nil, fmt.Errorf("certs: %w", err)
	}
	template.SerialNumber = serial.Add(serial, big.NewInt(1))
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key.Public(), parentKey)
	if err != nil {
		return nil, fmt.Errorf("certs: %w", err)
	}
	return newPair(der, key)
}
