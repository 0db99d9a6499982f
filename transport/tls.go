package transport

import (
	"github.com/meshnode/meshnode/internal/observability/slogbridge"
	"github.com/meshnode/meshnode/transport/mtls"
)

// TLS holds the credentials with which one process authenticates all its connections, using mutual TLS 1.3. Create
// it with [NewTLS]. The credentials are reloaded while the process runs, and apply from the next handshake. A TLS
// needs no closing, and these methods are safe for concurrent use:
//
//	// Own returns the current credentials.
//	func (t *TLS) Own() *Credentials
//
//	// Valid checks this process's certificate against the current time and CAs.
//	func (t *TLS) Valid() error
//
//	// Verify checks a chain, leaf first, in the same way. It checks neither
//	// the name nor the role, and it accepts an empty chain.
//	func (t *TLS) Verify(chain []*x509.Certificate) error
//
//	// Stats returns the counters of handshakes and reloads, by name.
//	func (t *TLS) Stats() map[string]uint64
type TLS = mtls.TLS

// TLSConfig configures [NewTLS]. To read PEM files, set Load to the result of [CredentialFiles]. Fields:
//
//	// Load is required. It returns the current credentials, and the same pointer
//	// as before if they have not changed. It is never called concurrently.
//	Load    func() (*Credentials, error)
//	Recheck time.Duration // minimum interval between calls of Load; 0: one second
//	Logger  zerolog.Logger // zero: warnings and errors go to slog.Default()
//
//	// Identities maps a name in a certificate to "node", "admin", "call" or
//	// "read". The name is a DNS name, a URI such as a SPIFFE ID, or "cn:" and
//	// a common name. Nil: a node's certificate must contain the node's name,
//	// and every certificate of the CAs may call.
//	Identities map[string]string
//
// With Identities, a certificate with the role "node" can be used by a node of any name, so all nodes can share one. The map is
// then the only source of roles, and a certificate without a match is refused. Names match exactly, so a wildcard matches only a
// certificate with that wildcard. Of several matches, the lowest role applies. The name that matches, without "cn:", is the
// caller's name. A client needs only the entries of the nodes.
//
// A certificate with a listed SPIFFE ID is refused if it has a second URI, or is that of a CA. Any of the CAs can issue any
// ID, so trust only the bundle of your own trust domain.
type TLSConfig = mtls.Config

// Credentials are a process's certificate and the CAs that it trusts. They are immutable. Fields:
//
//	Certificate tls.Certificate // with its chain and private key
//	CAs         *x509.CertPool  // trusted to sign the certificates of peers
type Credentials = mtls.Credentials

// NewTLS loads the credentials and checks that the certificate is currently valid and signed by one
// of the CAs.
func NewTLS(cfg TLSConfig) (*TLS, error) {
	cfg.Logger = slogbridge.OrDefault(cfg.Logger)
	return mtls.New(cfg)
}

// CredentialFiles returns a TLSConfig.Load that reads PEM files: the certificate with any
// intermediates, its private key, and the trusted CAs.
//
// Each call rereads the files and compares their content, so they may be replaced by a rename, in
// place, or through a symbolic link. Load fails while the key does not match the certificate.
func CredentialFiles(cert, key, ca string) func() (*Credentials, error) {
	return mtls.CredentialFiles(cert, key, ca)
}
