package mesh

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"reflect"
)

// The errors of TLS. All but the first two wrap ErrTLS, and those about certificates also wrap
// ErrCertificate. If the peer reports the problem, the error is a RefusedError around the same
// value, as far as a TLS alert can express it. For a server's certificate, an alert says only
// ErrCertificate.
var (
	// ErrTLSRequired means that a plain stream came where only TLS is accepted.
	ErrTLSRequired = errors.New("transport: plain stream where TLS is required")
	// ErrNoTLS means that a TLS stream came where only plain ones are accepted.
	ErrNoTLS = errors.New("transport: TLS where only plain streams are taken")
	// ErrTLS means that a TLS handshake failed.
	ErrTLS = errors.New("transport: TLS handshake failed")
	// ErrTLSVersion means that the peer does not speak TLS 1.3 or later.
	ErrTLSVersion = kindOf(ErrTLS, "transport: TLS before version 1.3")
	// ErrTLSProtocol means that the peer speaks another protocol over TLS.
	ErrTLSProtocol = kindOf(ErrTLS, "transport: no common protocol over TLS (ALPN)")
	// ErrCertificate means that a certificate was refused.
	ErrCertificate = kindOf(ErrTLS, "transport: certificate refused")
	// ErrNoCertificate means that the client has no certificate.
	ErrNoCertificate = kindOf(ErrCertificate, "transport: no certificate given")
	// ErrUnknownCA means that no trusted CA has signed the certificate.
	ErrUnknownCA = kindOf(ErrCertificate, "transport: certificate signed by no CA that is trusted")
	// ErrCertificateExpired means that the certificate has expired or is not valid yet.
	ErrCertificateExpired = kindOf(ErrCertificate, "transport: certificate expired or not valid yet")
	// ErrCertificateUse means that the certificate is not allowed for this use.
	ErrCertificateUse = kindOf(ErrCertificate, "transport: certificate meant for another use")
	// ErrCertificateName means that the certificate belongs to another node.
	ErrCertificateName = kindOf(ErrCertificate, "transport: certificate of another name")
)

// kind is an error that wraps a more general one without repeating its text.
type kind struct {
	text string
	of   error
}

func kindOf(of error, text string) error { return &kind{text, of} }

// Error implements error.
func (k *kind) Error() string { return k.text }

// Unwrap returns the more general error.
func (k *kind) Unwrap() error { return k.of }

// alertError returns the named error for the code of a TLS alert (RFC 8446, section 6).
func alertError(alert uint64) error {
	switch alert {
	case 48:
		return ErrUnknownCA
	case 45:
		return ErrCertificateExpired
	case 116:
		return ErrNoCertificate
	case 42, 43, 44, 46:
		return ErrCertificate
	case 70:
		return ErrTLSVersion
	case 120:
		return ErrTLSProtocol
	}
	return ErrTLS
}

// saidByPeer returns the named error for an alert that the peer sent. It returns nil if err is
// none.
func saidByPeer(err error) error {
	var op *net.OpError
	if !errors.As(err, &op) || op.Op != "remote error" || op.Err == nil {
		return nil
	}
	// The type of alerts is not exported, but it is a number.
	if v := reflect.ValueOf(op.Err); v.Kind() == reflect.Uint8 {
		return &RefusedError{Err: alertError(v.Uint()), Text: op.Err.Error()}
	}
	return nil
}

// chainError adds a named error to an error of x509 about a certificate. nil stays nil.
func chainError(err error) error {
	if err == nil {
		return nil
	}
	named := ErrCertificate
	var invalid x509.CertificateInvalidError
	var unknown x509.UnknownAuthorityError
	switch {
	case errors.As(err, &unknown):
		named = ErrUnknownCA
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		named = ErrCertificateExpired
	case errors.As(err, &invalid) && invalid.Reason == x509.IncompatibleUsage:
		named = ErrCertificateUse
	}
	return fmt.Errorf("%w: %w", named, err)
}

// tlsError returns the named reason why a handshake failed. It covers the reasons that can occur on
// both sides.
func tlsError(err error) error {
	var chain *tls.CertificateVerificationError
	said := saidByPeer(err)
	switch {
	case said != nil:
		return said
	case errors.Is(err, ErrTLS):
		return err
	case errors.Is(err, os.ErrDeadlineExceeded):
		return fmt.Errorf("%w: %w", ErrHandshakeTimeout, err)
	case errors.As(err, &chain):
		return chainError(chain.Err)
	}
	return fmt.Errorf("%w: %w", ErrTLS, err)
}

// isIO reports whether the stream itself failed, rather than the data in it being wrong.
func isIO(err error) bool {
	var ne net.Error // implemented by errors of sockets, and of alerts too
	return errors.As(err, &ne) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

// TLSCounter identifies a number that a TLS counts from its start.
type TLSCounter int

// The counters of TLS.
const (
	TLSHandshakes       TLSCounter = iota // successful ones, in both directions
	TLSHandshakesFailed                   // in both directions; refused plain streams too
	TLSReloads                            // new credentials that came into use
	TLSReloadsFailed                      // new credentials that were invalid
	tlsCounterCount
)

// tlsCounters holds each counter's name, and a help text: what it counts and what a rise means.
var tlsCounters = [tlsCounterCount]struct{ name, help string }{
	TLSHandshakes:       {"tls_handshakes", "TLS handshakes that succeeded, both those of peers and our own. A rise is new connections."},
	TLSHandshakesFailed: {"tls_handshakes_failed", "TLS handshakes that failed, both ways, and plain streams where TLS is required. A rise means wrong certificates or clients; the log says which."},
	TLSReloads:          {"tls_reloads", "New credentials that were read from their files and taken. A rise is a certificate that was replaced."},
	TLSReloadsFailed:    {"tls_reloads_failed", "New credentials that were no good, so that the old ones stay. Any rise wants a look before the old ones expire."},
}

// String returns the counter's name in snake case, as metrics use it.
func (c TLSCounter) String() string { return tlsCounters[c].name }

// Help returns a sentence or two on what is counted, and what a rise means.
func (c TLSCounter) Help() string { return tlsCounters[c].help }

func (t *TLS) count(c TLSCounter) { t.counts[c].Add(1) }

// Get returns one counter.
func (t *TLS) Get(c TLSCounter) uint64 { return t.counts[c].Load() }

// Stats returns every counter by name. The map belongs to the caller.
func (t *TLS) Stats() map[string]uint64 {
	all := make(map[string]uint64, tlsCounterCount)
	for c := range tlsCounterCount {
		all[c.String()] = t.Get(c)
	}
	return all
}
