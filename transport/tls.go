package transport

import "github.com/meshnode/meshnode/transport/mtls"

// TLS holds the credentials with which one process authenticates all its connections, using mutual
// TLS 1.3. Create it with NewTLS. It reloads them while the process runs.
type TLS = mtls.TLS

// TLSConfig configures NewTLS. Its field Load is required; see CredentialFiles.
type TLSConfig = mtls.Config

// Credentials are a process's certificate and the CAs that it trusts.
type Credentials = mtls.Credentials

// NewTLS loads the credentials and checks that the certificate is currently valid and signed by one
// of the CAs.
func NewTLS(cfg TLSConfig) (*TLS, error) { return mtls.New(cfg) }

// CredentialFiles returns a TLSConfig.Load that reads PEM files: the certificate with any
// intermediates, its private key, and the trusted CAs.
//
// Each call rereads the files and compares their content, so they may be replaced by a rename, in
// place, or through a symbolic link. Load fails while the key does not match the certificate.
func CredentialFiles(cert, key, ca string) func() (*Credentials, error) {
	return mtls.CredentialFiles(cert, key, ca)
}
