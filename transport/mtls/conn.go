package mtls

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"github.com/meshnode/meshnode/transport/internal/connerr"
)

// ALPN protocol names.
const (
	ProtoMesh   = "meshnode/1"
	ProtoGossip = "meshnode-gossip/1"
	protoHTTP1  = "http/1.1" // accepted only to send an error response
)

// closeTimeout limits how long Close blocks on sending close_notify to a peer that does not read.
// crypto/tls alone would wait five seconds.
const closeTimeout = time.Second

// Conn is an established TLS connection. Read converts the peer's alerts to connerr errors, because
// a TLS 1.3 client learns only from its first read that its certificate was rejected.
type Conn struct {
	*tls.Conn
	own    *TLS
	config *tls.Config // of the handshake
}

func (c *Conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil && err != io.EOF {
		if refused := peerAlert(err); refused != nil {
			err = c.own.inTermsOfSecrets(refused)
		}
	}
	return n, err
}

// Close closes the connection.
func (c *Conn) Close() error {
	timer := time.AfterFunc(closeTimeout, func() { _ = c.NetConn().Close() })
	defer timer.Stop()
	return c.Conn.Close()
}

// Client performs the client side of a handshake, with a config from ClientConfig, and counts the
// result in t. It closes raw on failure.
func Client(ctx context.Context, t *TLS, raw net.Conn, config *tls.Config) (*Conn, error) {
	tc := tls.Client(raw, config)
	err := tc.HandshakeContext(ctx)
	if err == nil {
		if got := tc.ConnectionState().NegotiatedProtocol; got != config.NextProtos[0] {
			err = fmt.Errorf("%w: the server selected %q, not %q", connerr.ErrTLSProtocol, got, config.NextProtos[0])
		}
	} else if end := ctx.Err(); end != nil {
		err = end
	} else {
		err = t.inTermsOfSecrets(clientError(err))
	}
	if err != nil {
		_ = raw.Close()
		t.handshakesFailed.Add(1)
		return nil, err
	}
	t.handshakes.Add(1)
	return &Conn{tc, t, config}, nil
}

// Server performs the server side of a handshake, within timeout. On failure, the caller must close
// raw and count the failure (see CountRejected). On success, it must clear raw's deadline.
func Server(t *TLS, raw net.Conn, timeout time.Duration) (*Conn, error) {
	var offer clientOffer
	config := t.currentConfigs().server
	supported := func(proto string) bool { return slices.Contains(config.NextProtos, proto) }
	tc := tls.Server(raw, &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		offer = clientOffer{
			seen:      true,
			tls13:     slices.Contains(hello.SupportedVersions, tls.VersionTLS13),
			protocols: len(hello.SupportedProtos) == 0 || slices.ContainsFunc(hello.SupportedProtos, supported),
		}
		return config, nil
	}})
	_ = raw.SetDeadline(time.Now().Add(timeout))
	if err := tc.Handshake(); err != nil {
		err = serverError(err, offer, tc)
		if isCertificateRefusal(err) {
			t.certificatesRefused.Add(1)
		}
		return nil, t.inTermsOfSecrets(err)
	}
	t.handshakes.Add(1)
	return &Conn{tc, t, config}, nil
}

// VerifyName returns an error unless the peer's certificate is that of the node called name.
func (c *Conn) VerifyName(name string) error {
	return c.own.checkNodeName(c.ConnectionState().PeerCertificates[0], name)
}

// Identity returns what Identify does for the peer's certificate.
func (c *Conn) Identity() (name, role string) {
	name, role, _ = Identify(c.own, c.ConnectionState().PeerCertificates[0]) // The handshake has checked it.
	return name, role
}

// configs are the TLS configurations for one set of credentials. Connections share them, because
// each connection retains its configuration.
type configs struct {
	creds                *Credentials
	server, mesh, gossip *tls.Config
}

func (t *TLS) currentConfigs() *configs {
	creds := t.Own()
	c := t.configs.Load()
	if c == nil || c.creds != creds {
		c = &configs{creds, t.serverConfig(creds), t.clientConfig(creds, ProtoMesh), t.clientConfig(creds, ProtoGossip)}
		t.configs.Store(c)
	}
	return c
}

// ClientConfig returns the client configuration for t's current credentials. proto is ProtoMesh or
// ProtoGossip. The caller must not modify the result.
func ClientConfig(t *TLS, proto string) *tls.Config {
	if proto == ProtoGossip {
		return t.currentConfigs().gossip
	}
	return t.currentConfigs().mesh
}

func baseConfig(creds *Credentials) *tls.Config {
	return &tls.Config{
		Certificates: []tls.Certificate{creds.Certificate},
		RootCAs:      creds.CAs,
		MinVersion:   tls.VersionTLS13,
		// Session resumption would skip the certificate check, and connections are long-lived.
		SessionTicketsDisabled: true,
		// Small first records help browsers. Here they only cost time.
		DynamicRecordSizingDisabled: true,
	}
}

func (t *TLS) serverConfig(creds *Credentials) *tls.Config {
	config := baseConfig(creds)
	config.ClientAuth = tls.RequireAndVerifyClientCert
	config.ClientCAs = creds.CAs
	config.NextProtos = []string{ProtoMesh, ProtoGossip, protoHTTP1}
	config.VerifyConnection = func(cs tls.ConnectionState) error {
		if cs.NegotiatedProtocol == ProtoGossip {
			return t.checkNode(cs.PeerCertificates[0])
		}
		_, _, err := Identify(t, cs.PeerCertificates[0])
		return err
	}
	return config
}

func (t *TLS) clientConfig(creds *Credentials, proto string) *tls.Config {
	config := baseConfig(creds)
	config.NextProtos = []string{proto}
	// By default, a client sends no certificate if the server's list of CAs does not match it. The
	// server could then not report what is wrong with the certificate.
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return &creds.Certificate, nil
	}
	// Node names are not host names, so VerifyConnection checks the chain and VerifyName the name.
	config.InsecureSkipVerify = true
	config.VerifyConnection = func(cs tls.ConnectionState) error {
		if err := verifyServer(cs.PeerCertificates, creds.CAs); err != nil || t.cfg.Identities == nil {
			return err
		}
		return t.checkNode(cs.PeerCertificates[0]) // The CA also signs other workloads.
	}
	return config
}
