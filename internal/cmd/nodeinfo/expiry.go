package nodeinfo

import (
	"crypto/x509"
	"encoding/pem"
	"slices"
	"time"
)

// Validity is the period in which a certificate is valid. Expiry is zero if there is no certificate, and Start is zero if
// the node does not report it.
type Validity struct{ Start, Expiry time.Time }

// ValidityOf returns the validity of the certificate of a setting.
func (info *Info) ValidityOf(setting string) Validity {
	return Validity{Start: info.Starts[setting], Expiry: info.Expiries[setting]}
}

// AddCertificate records the validity of the certificate of a setting.
func (info *Info) AddCertificate(setting string, cert *x509.Certificate) {
	if info.Expiries == nil {
		info.Starts = map[string]time.Time{}
		info.Expiries = map[string]time.Time{}
	}
	info.Starts[setting] = cert.NotBefore
	info.Expiries[setting] = cert.NotAfter
}

// Certificates returns those in a PEM file, in the file's order. It skips other blocks.
func Certificates(text []byte) (all []*x509.Certificate) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			all = append(all, cert)
		}
	}
	return all
}

// FirstToExpire returns the CA of a non-empty bundle that needs attention first. Issuers such as SPIRE leave a CA in the
// bundle beyond its expiry, so a CA does not count if a newer one outlasts it. It still counts if it has signed chain, the
// node's own, and expires before that.
func FirstToExpire(bundle, chain []*x509.Certificate) *x509.Certificate {
	needed := slices.DeleteFunc(slices.Clone(bundle), func(ca *x509.Certificate) bool {
		hasSuccessor := slices.ContainsFunc(bundle, func(next *x509.Certificate) bool {
			return next.NotBefore.After(ca.NotBefore) && next.NotAfter.After(ca.NotAfter)
		})
		endsChain := slices.ContainsFunc(chain, func(cert *x509.Certificate) bool {
			return ca.NotAfter.Before(chain[0].NotAfter) && cert.CheckSignatureFrom(ca) == nil
		})
		return hasSuccessor && !endsChain
	})
	return slices.MinFunc(needed, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
}
