package nodeinfo

import (
	"crypto/x509"
	"encoding/pem"
	"time"
)

// Expiries returns when each certificate in a PEM file expires, in the file's order. It skips other blocks.
func Expiries(text []byte) (all []time.Time) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			all = append(all, cert.NotAfter)
		}
	}
	return all
}
