package transport

import "github.com/meshnode/meshnode/transport/mtls"

// TLS holds the credentials with which one process authenticates all its connections, using mutual
// TLS 1.3. Create it with NewTLS. It is safe for concurrent use and needs no closing.
//
// Reloaded credentials apply from the next handshake and do not affect open connections. Invalid
// ones are logged, counted and ignored. Its methods are:
//
//	Own() *Credentials                      // the current credentials
//	Valid() error                           // verifies the process's own certificate
//	Verify(chain []*x509.Certificate) error // verifies a node's certificate chain
//	Stats() map[string]uint64               // counters of handshakes and reloads
type TLS = mtls.TLS

// TLSConfig configures NewTLS. Its fields are:
//
//	Load    func() (*Credentials, error) // required; see CredentialFiles
//	Recheck time.Duration                // minimum interval between calls of Load; 0: one second
//	Logger  zerolog.Logger
//
// Load returns the current credentials, and the same pointer as before if they have not changed.
// NewTLS calls it, and then handshakes, Own, Valid and Verify do, never concurrently. These wait up
// to one second for it, then use the old credentials.
type TLSConfig = mtls.Config

// Credentials are a process's certificate and the CAs that it trusts. Do not modify them after Load
// has returned them. The fields are:
//
//	Certificate tls.Certificate // with its chain, key and parsed Leaf
//	CAs         *x509.CertPool  // trusted to sign the certificates of peers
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
