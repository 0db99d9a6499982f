package mtls

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"reflect"

	"github.com/meshnode/meshnode/transport/internal/connerr"
)

// alertError maps a TLS alert code (RFC 8446, section 6) to an error.
func alertError(alert uint64) error {
	switch alert {
	case 48:
		return connerr.ErrUnknownCA
	case 45:
		return connerr.ErrCertificateExpired
	case 116:
		return connerr.ErrNoCertificate
	case 42, 43, 44, 46:
		return connerr.ErrCertificate
	case 70:
		return connerr.ErrTLSVersion
	case 120:
		return connerr.ErrTLSProtocol
	}
	return connerr.ErrTLS
}

// peerAlert converts err to a *connerr.RefusedError if it is an alert from the peer, else returns
// nil.
func peerAlert(err error) error {
	var op *net.OpError
	if !errors.As(err, &op) || op.Op != "remote error" || op.Err == nil {
		return nil
	}
	// The type of alerts is not exported, but it is a number.
	if v := reflect.ValueOf(op.Err); v.Kind() == reflect.Uint8 {
		return &connerr.RefusedError{Err: alertError(v.Uint()), Text: op.Err.Error()}
	}
	return nil
}

// chainError wraps an x509 verification error in the matching connerr error. It returns nil for
// nil.
func chainError(err error) error {
	if err == nil {
		return nil
	}
	reason := connerr.ErrCertificate
	var invalid x509.CertificateInvalidError
	var unknown x509.UnknownAuthorityError
	switch {
	case errors.As(err, &unknown):
		reason = connerr.ErrUnknownCA
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		reason = connerr.ErrCertificateExpired
	case errors.As(err, &invalid) && invalid.Reason == x509.IncompatibleUsage:
		reason = connerr.ErrCertificateUse
	}
	return fmt.Errorf("%w: %w", reason, err)
}

// handshakeError classifies the handshake failures that can occur on both sides.
func handshakeError(err error) error {
	var chain *tls.CertificateVerificationError
	refused := peerAlert(err)
	switch {
	case refused != nil:
		return refused
	case errors.Is(err, connerr.ErrTLS):
		return err
	case errors.Is(err, os.ErrDeadlineExceeded):
		return fmt.Errorf("%w: %w", connerr.ErrHandshakeTimeout, err)
	case errors.As(err, &chain):
		return chainError(chain.Err)
	}
	return fmt.Errorf("%w: %w", connerr.ErrTLS, err)
}

// isCertificateRefusal reports whether one side has presented a certificate that the other has refused.
func isCertificateRefusal(err error) bool {
	return errors.Is(err, connerr.ErrCertificate) && !errors.Is(err, connerr.ErrNoCertificate)
}

// inTermsOfSecrets replaces an error about certificates if t has a secret, whose user has never seen those.
func (t *TLS) inTermsOfSecrets(err error) error {
	if !HasSecret(t) || !isCertificateRefusal(err) {
		return err
	}
	if _, isFromPeer := errors.AsType[*connerr.RefusedError](err); isFromPeer {
		return &connerr.RefusedError{Err: connerr.ErrSecret}
	}
	return connerr.ErrSecret
}

// isIO reports whether err is a network error, an alert or EOF, rather than invalid handshake data.
func isIO(err error) bool {
	var ne net.Error // implemented by errors of sockets, and of alerts too
	return errors.As(err, &ne) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

func clientError(err error) error {
	if _, plain := errors.AsType[tls.RecordHeaderError](err); plain {
		return fmt.Errorf("%w: the response is not TLS: %w", connerr.ErrNoTLS, err)
	}
	timedOut := errors.Is(err, os.ErrDeadlineExceeded)
	if peerAlert(err) == nil && isIO(err) && !timedOut && !errors.Is(err, connerr.ErrTLS) {
		return fmt.Errorf("the peer closed the connection and may not support TLS: %w", handshakeError(err))
	}
	return handshakeError(err)
}

// clientOffer summarizes a ClientHello, to explain a failed handshake.
type clientOffer struct {
	seen      bool
	tls13     bool
	protocols bool // it offered no ALPN protocol, or a supported one
}

// serverError classifies a failed server handshake. crypto/tls has error types for only some
// causes; the others are inferred from the ClientHello.
func serverError(err error, o clientOffer, tc *tls.Conn) error {
	var chain *tls.CertificateVerificationError
	state := tc.ConnectionState()
	switch {
	case isIO(err) || errors.Is(err, connerr.ErrTLS) || errors.As(err, &chain) || !o.seen:
		return handshakeError(err)
	case !o.tls13:
		return fmt.Errorf("%w: %w", connerr.ErrTLSVersion, err)
	case !o.protocols:
		return fmt.Errorf("%w: %w", connerr.ErrTLSProtocol, err)
	case state.Version == tls.VersionTLS13 && len(state.PeerCertificates) == 0:
		return fmt.Errorf("%w: %w", connerr.ErrNoCertificate, err)
	}
	return handshakeError(err)
}
