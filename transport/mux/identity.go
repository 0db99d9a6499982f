package mux

import (
	"crypto/x509"
	"net"
	"slices"
	"time"

	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/mtls"
	"github.com/meshnode/meshnode/transport/wire"
)

// Identity is the identity of a peer, from its hello and, with TLS, from its certificate.
//
// Invariant: a Verified peer holds the key of a certificate that Name may use or, if Name is empty, of one for
// Subject. The certificate was valid during the handshake, but may have expired since. An inbound
// connection then gets a goaway (see Config.AllowExpired), and its in-flight calls continue.
type Identity struct {
	Name     string // empty: a client, not a member
	Cluster  string
	Boot     uint64 // distinguishes successive processes with the same name
	Subject  string // Name or, for a client, the name in its certificate; empty: none
	Role     string // from the certificate; see certs.Role and transport.TLSConfig
	Verified bool   // authenticated by TLS
}

// verifyName returns an error unless the peer's certificate is valid for the node called name. An
// empty name means a client, for which any trusted certificate will do. Without TLS it returns nil.
func (ep *Endpoint) verifyName(nc net.Conn, name string) error {
	if ep.cfg.TLS == nil {
		return nil
	}
	s, ok := nc.(*mtls.Conn)
	if !ok {
		return connerr.ErrTLSRequired
	}
	if name == "" {
		return nil
	}
	return s.VerifyName(name)
}

// verifyServerName runs verifyName before the local hello is sent, so that a server with the wrong
// certificate receives only a goaway.
func (ep *Endpoint) verifyServerName(nc net.Conn, want string) error {
	err := ep.verifyName(nc, want)
	if err != nil {
		_, _ = nc.Write([]byte(wire.Preface))
		connerr.Send(nc, err)
		connerr.Linger(nc, maxHello)
	}
	return err
}

func identityOf(nc net.Conn, h *wire.Hello) Identity {
	id := CertificateIdentity(nc)
	id.Name = h.Name
	id.Cluster = h.Cluster
	id.Boot = h.Boot
	if h.Name != "" {
		id.Subject = h.Name
	}
	return id
}

// CertificateIdentity returns a Verified Identity with the Subject and Role in the certificate of
// nc's peer. nc may come from a portmux.Port. Without TLS it returns the zero Identity.
func CertificateIdentity(nc net.Conn) Identity {
	s, ok := unwrap(nc).(*mtls.Conn)
	if !ok {
		return Identity{}
	}
	name, role := s.Identity()
	return Identity{Subject: name, Role: role, Verified: true}
}

func (c *Conn) Certificates() []*x509.Certificate {
	if s, ok := c.nc.(*mtls.Conn); ok {
		return s.ConnectionState().PeerCertificates
	}
	return nil
}

// CertificateExpiry returns when the client certificate chain of a connection from a portmux.Port
// expires. It returns the zero time without TLS.
func CertificateExpiry(nc net.Conn) (end time.Time) {
	s, ok := unwrap(nc).(*mtls.Conn)
	if !ok {
		return end
	}
	for _, chain := range s.ConnectionState().VerifiedChains { // one valid chain is enough
		if one := ChainExpiry(chain); one.After(end) {
			end = one
		}
	}
	return end
}

// ChainExpiry returns the earliest NotAfter in chain.
func ChainExpiry(chain []*x509.Certificate) time.Time {
	return slices.MinFunc(chain, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }).NotAfter
}

func (in *Incoming) PeerExpiry() time.Time { return in.conn.expires }
