package mtls

import (
	"bytes"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/transport/certs"
)

const (
	secretBytes = 32
	maxSecrets  = 2 // during a rotation
)

// The HKDF labels. They are part of the protocol, as are the subjects of the certificates: processes that differ in
// either reject each other.
const (
	gossipKeyLabel = "meshnode/1 gossip key"
	caKeyLabel     = "meshnode/1 CA key"
	leafKeyLabel   = "meshnode/1 certificate key"
)

// secretHolder is the name in every derived certificate, and so the name of each client that uses a secret.
const secretHolder = "secret"

// secret holds what a process derives from one secret. The derivation is deterministic, so all holders of the secret
// have the same certificate.
type secret struct {
	gossipKey   []byte
	ca          *x509.Certificate
	certificate tls.Certificate
}

// NewFromSecret returns the credentials that text stands for. text has one secret as "meshnode keygen" prints it, or two
// with white space between them. The process presents the first, and accepts both. No error contains a part of text.
func NewFromSecret(text string) (*TLS, error) {
	creds, err := deriveCredentials(text)
	if err != nil {
		return nil, err
	}
	t := &TLS{fromSecret: true}
	t.creds.Store(creds)
	return t, nil
}

// HasSecret reports whether NewFromSecret has created t, which may be nil.
func HasSecret(t *TLS) bool { return t != nil && t.fromSecret }

// HasCertificates reports whether New has created t, which may be nil.
func HasCertificates(t *TLS) bool { return t != nil && !HasSecret(t) }

// GossipKeys returns the gossip key of each secret of t, in their order. It returns nil unless HasSecret is true.
func GossipKeys(t *TLS) [][]byte {
	if !HasSecret(t) {
		return nil
	}
	return t.creds.Load().gossipKeys
}

// SetSecret replaces the secrets of t, which may be nil, for later handshakes. It changes nothing if text is invalid, or
// if t does not already accept the first secret in text: the other members would then most likely reject this process.
func SetSecret(t *TLS, text string) error {
	if !HasSecret(t) {
		return errors.New("this process was started without a secret, and cannot get one while it runs")
	}
	next, err := deriveCredentials(text)
	if err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if verifyServer([]*x509.Certificate{next.Certificate.Leaf}, t.creds.Load().CAs) != nil {
		return errors.New("the first secret is not one that this process accepts yet; " +
			"rotate in three rounds, each on all nodes and clients: old and new, then new and old, then only new; " +
			"if the others have already done that, restart this process")
	}
	t.creds.Store(next)
	return nil
}

func deriveCredentials(text string) (*Credentials, error) {
	words := strings.Fields(text)
	if len(words) == 0 {
		return nil, invalidSecret("it is empty")
	}
	if len(words) > maxSecrets {
		return nil, invalidSecret(fmt.Sprintf("it has %d words, but even a rotation has only two secrets", len(words)))
	}
	creds := &Credentials{CAs: x509.NewCertPool()}
	for i, word := range slices.Compact(words) {
		random, err := decodeSecret(word)
		if err != nil {
			return nil, err
		}
		s, err := derive(random)
		if err != nil {
			return nil, fmt.Errorf("deriving the keys of the secret: %w", err)
		}
		if i == 0 {
			creds.Certificate = s.certificate
		}
		creds.CAs.AddCert(s.ca)
		creds.gossipKeys = append(creds.gossipKeys, s.gossipKey)
	}
	return creds, nil
}

// decodeSecret accepts only the exact form that keygen prints, because anyone who has captured a gossip packet can
// guess a passphrase offline.
func decodeSecret(word string) ([]byte, error) {
	random, err := base64.StdEncoding.Strict().DecodeString(word)
	switch want := base64.StdEncoding.EncodedLen(secretBytes); {
	case word[0] == '@':
		return nil, invalidSecret("it starts with @, which only the command meshnode takes as the name of a file")
	case err != nil && len(word) == 2*want:
		return nil, invalidSecret("it looks like two secrets without a line break between them")
	case err != nil:
		return nil, invalidSecret(fmt.Sprintf("a word of %d characters is not %d characters of base64", len(word), want))
	case len(random) != secretBytes:
		return nil, invalidSecret(fmt.Sprintf("it encodes %d bytes", len(random)))
	case bytes.Count(random, random[:1]) == secretBytes: // a placeholder
		return nil, invalidSecret("its bytes are not random")
	case !slices.ContainsFunc(random, func(b byte) bool { return b < ' ' || b > '~' }): // 2 in 10^14 random secrets
		return nil, invalidSecret("it encodes plain text, which can be guessed")
	}
	return random, nil
}

func invalidSecret(why string) error {
	return fmt.Errorf("invalid secret: %s; want the %d random bytes in base64 that 'meshnode keygen' prints", why, secretBytes)
}

func derive(random []byte) (*secret, error) {
	keys := map[string][]byte{}
	for _, label := range []string{gossipKeyLabel, caKeyLabel, leafKeyLabel} {
		key, err := hkdf.Key(sha256.New, random, nil, label, secretBytes)
		if err != nil {
			return nil, err
		}
		keys[label] = key
	}
	caKey := ed25519.NewKeyFromSeed(keys[caKeyLabel])
	leafKey := ed25519.NewKeyFromSeed(keys[leafKeyLabel])

	ca := permanentTemplate("meshnode secret CA")
	ca.IsCA = true
	ca.KeyUsage = x509.KeyUsageCertSign
	ca, err := sign(ca, caKey, ca, caKey)
	if err != nil {
		return nil, err
	}

	leaf := permanentTemplate(secretHolder)
	leaf.KeyUsage = x509.KeyUsageDigitalSignature
	leaf.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	leaf.URIs = []*url.URL{certs.RoleURI("admin")}
	if leaf, err = sign(leaf, leafKey, ca, caKey); err != nil {
		return nil, err
	}
	certificate := tls.Certificate{Certificate: [][]byte{leaf.Raw}, PrivateKey: leafKey, Leaf: leaf}
	return &secret{gossipKey: keys[gossipKeyLabel], ca: ca, certificate: certificate}, nil
}

// permanentTemplate returns a certificate that is valid at any time, so that no wrong clock locks a process out.
func permanentTemplate(name string) *x509.Certificate {
	return &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		Subject:               pkix.Name{CommonName: name},
		NotBefore:             time.Date(1, time.January, 1, 0, 0, 0, 0, time.UTC),
		NotAfter:              time.Date(9999, time.December, 31, 23, 59, 59, 0, time.UTC), // RFC 5280: no expiry
		BasicConstraintsValid: true,
	}
}

func sign(template *x509.Certificate, key ed25519.PrivateKey, ca *x509.Certificate, caKey ed25519.PrivateKey) (*x509.Certificate, error) {
	der, err := x509.CreateCertificate(nil, template, ca, key.Public(), caKey) // Ed25519 needs no random source.
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

// Standing is what has become of the secrets with which a connection was opened.
type Standing uint8

const (
	// Current means that the connection may go on. That is always so with certificates.
	Current Standing = iota
	// Superseded means that this process now presents another secret.
	Superseded
	// Revoked means that this process no longer accepts the peer's secret.
	Revoked
)

// Standing compares the connection's handshake with the present secrets.
func (c *Conn) Standing() Standing {
	now := c.own.creds.Load()
	switch {
	case !HasSecret(c.own):
		return Current
	case verifyServer(c.ConnectionState().PeerCertificates, now.CAs) != nil:
		return Revoked
	case !c.config.Certificates[0].Leaf.Equal(now.Certificate.Leaf):
		return Superseded
	}
	return Current
}
