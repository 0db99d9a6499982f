package certs

import (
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

// The defaults of authorities, and of the certificates that they issue. Certificates are valid from
// the time of issue.
const (
	DefaultAuthorityName  = "meshnode development CA" // common name
	DefaultAuthorityValid = 5 * 365 * 24 * time.Hour
	DefaultValid          = 365 * 24 * time.Hour // for nodes and clients
)

// backdate is how long before its issue a certificate becomes valid, to allow for clocks that are
// behind.
const backdate = 5 * time.Minute

// Authority is a certificate authority that issues certificates to nodes and clients.
//
// Invariant: key belongs to cert, which may sign certificates.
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
	if o.Name == "" {
		o.Name = DefaultAuthorityName
	}
	if o.Valid == 0 {
		o.Valid = DefaultAuthorityValid
	}
	now := time.Now()
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: o.Name},
		NotBefore: now.Add(-backdate), NotAfter: now.Add(o.Valid),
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

// LoadAuthority returns the authority with the certificate and key in p. It fails if the
// certificate may not sign others.
func LoadAuthority(p *Pair) (*Authority, error) {
	cert, key, err := p.parse()
	if err != nil {
		return nil, err
	}
	if !cert.IsCA || cert.KeyUsage != 0 && cert.KeyUsage&x509.KeyUsageCertSign == 0 {
		return nil, errors.New("certs: the certificate is not that of an authority: it may not sign others")
	}
	return &Authority{cert: cert, key: key, pair: p}, nil
}

// Pair returns the authority's own certificate and key. Anyone who has the key can create nodes.
// Nodes need only the certificate.
func (a *Authority) Pair() *Pair { return a.pair }

// NotAfter returns when the authority expires. No certificate that it issues is valid for longer.
func (a *Authority) NotAfter() time.Time { return a.cert.NotAfter }

// IssueNode issues a certificate, with a new key, for the node of that name. It is valid from five
// minutes ago until valid from now, or until the authority expires if that is earlier.
func (a *Authority) IssueNode(name string, valid time.Duration) (*Pair, error) {
	now := time.Now()
	return a.IssueNodeAt(name, now.Add(-backdate), now.Add(valid))
}

// IssueNodeAt is IssueNode with an explicit period of validity. The period is cut short if the
// authority expires earlier.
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

// IssueClientWithRole issues a certificate for a client that calls the mesh from outside, with the
// role "read", "call" or "admin". The name is for people. No node can use the certificate.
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
		URIs:        []*url.URL{{Scheme: roleScheme, Opaque: role}},
	})
}

func (a *Authority) issue(template *x509.Certificate) (*Pair, error) {
	template.KeyUsage = x509.KeyUsageDigitalSignature
	template.BasicConstraintsValid = true
	if template.NotAfter.After(a.cert.NotAfter) {
		template.NotAfter = a.cert.NotAfter
	}
	if !template.NotBefore.Before(template.NotAfter) {
		return nil, fmt.Errorf("certs: nothing to issue that ends at %v and begins at %v",
			template.NotAfter.Format(time.RFC3339), template.NotBefore.Format(time.RFC3339))
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("certs: %w", err)
	}
	return sign(template, a.cert, key, a.key)
}

// sign creates a certificate for key. by is the key of the parent.
func sign(template, parent *x509.Certificate, key *ecdsa.PrivateKey, by crypto.Signer) (*Pair, error) {
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return nil, fmt.Errorf("certs: %w", err)
	}
	template.SerialNumber = serial.Add(serial, big.NewInt(1))
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key.Public(), by)
	if err != nil {
		return nil, fmt.Errorf("certs: %w", err)
	}
	return newPair(der, key)
}
