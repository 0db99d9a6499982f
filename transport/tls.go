package transport

import (
	"crypto/tls"
	"crypto/x509"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/mesh"
)

// TLS makes and verifies the encrypted connections of one process: TLS 1.3 at least, with
// certificates on both sides. Make it with NewTLS; it needs no closing. New credentials apply from
// the next handshake on, and open connections stay open. If new credentials are invalid, TLS logs
// and counts that, and keeps the old ones.
type TLS mesh.TLS

// Valid returns what is wrong with the process's own certificate now, or nil.
func (t *TLS) Valid() error { return (*mesh.TLS)(t).Valid() }

// Own returns the credentials that are in use.
func (t *TLS) Own() *Credentials { return (*Credentials)((*mesh.TLS)(t).Own()) }

// Verify checks the certificate of a peer, given with its chain, against the CAs in use.
func (t *TLS) Verify(chain []*x509.Certificate) error { return (*mesh.TLS)(t).Verify(chain) }

// Stats returns counters by name: tls_handshakes, tls_handshakes_failed, tls_reloads and
// tls_reloads_failed. The map belongs to the caller.
func (t *TLS) Stats() map[string]uint64 { return (*mesh.TLS)(t).Stats() }

// TLSConfig says where credentials come from.
type TLSConfig struct {
	// Load returns the current credentials, and the same pointer as before if nothing has changed.
	// NewTLS calls it, and later handshakes do, at most once per Recheck and one at a time. A
	// handshake waits for it for one second at most, then continues with the old credentials.
	// CredentialFiles returns a Load for files. Required.
	Load    func() (*Credentials, error)
	Recheck time.Duration // 0: a second
	Logger  zerolog.Logger
}

// Credentials are the certificate with which a process proves its name, and the CAs that it trusts.
// They are immutable.
type Credentials struct {
	Certificate tls.Certificate // with its chain and key
	CAs         *x509.CertPool  // trusted to sign the certificates of peers
}

// NewTLS loads the credentials and checks that they are valid now: the certificate has not expired,
// and one of the CAs has signed it.
func NewTLS(cfg TLSConfig) (*TLS, error) {
	inner := mesh.TLSConfig{Recheck: cfg.Recheck, Logger: cfg.Logger}
	if cfg.Load != nil {
		inner.Load = func() (*mesh.Credentials, error) {
			creds, err := cfg.Load()
			return (*mesh.Credentials)(creds), err
		}
	}
	t, err := mesh.NewTLS(inner)
	return (*TLS)(t), err
}

// CredentialFiles returns a TLSConfig.Load that reads PEM files: the node's certificate with its
// chain, its key, and the CAs to trust. It returns new credentials once the content of the files
// has changed and fits together.
func CredentialFiles(cert, key, ca string) func() (*Credentials, error) {
	load := mesh.CredentialFiles(cert, key, ca)
	return func() (*Credentials, error) {
		creds, err := load()
		return (*Credentials)(creds), err
	}
}
