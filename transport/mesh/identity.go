package mesh

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/meshnode/meshnode/certs"
	"github.com/meshnode/meshnode/internal/codec/wire"
)

// connect opens a stream to addr, with TLS if the endpoint is configured for it.
func (ep *Endpoint) connect(ctx context.Context, addr string) (net.Conn, error) {
	nc, err := ep.cfg.Network.Dial(ctx, addr)
	if err != nil || ep.cfg.TLS == nil {
		return nc, err
	}
	_ = nc.SetDeadline(time.Now().Add(ep.cfg.HandshakeTimeout))
	s, err := ep.cfg.TLS.dialTLS(ctx, nc, ep.cfg.TLS.current().mesh)
	if err != nil {
		return nil, fmt.Errorf("greeting %s: %w", addr, err)
	}
	return s, nil
}

// proven returns an error unless the peer at nc has proved that it is the node called name. An
// empty name stands for any client, which need not prove a name. Without TLS nothing is checked.
func (ep *Endpoint) proven(nc net.Conn, name string) error {
	if ep.cfg.TLS == nil {
		return nil
	}
	s, ok := nc.(*tlsStream)
	if !ok {
		return ErrTLSRequired
	}
	if name == "" {
		return nil
	}
	return isNode(s.ConnectionState().PeerCertificates[0], name)
}

// provenFirst is proven for a node that was dialled by name. If the node is refused, it learns the
// reason, and nothing else is sent to it.
func (ep *Endpoint) provenFirst(nc net.Conn, want string) error {
	err := ep.proven(nc, want)
	if err != nil {
		_, _ = nc.Write([]byte(wire.Preface))
		refuse(nc, err)
		linger(nc)
	}
	return err
}

// identityOf returns the identity of the peer that has sent h on the stream.
func identityOf(nc net.Conn, h *wire.Hello) Identity {
	id := CertificateIdentity(nc)
	id.Name, id.Cluster, id.Boot = h.Name, h.Cluster, h.Boot
	if h.Name != "" {
		id.Subject = h.Name
	}
	return id
}

// CertificateIdentity returns the Subject and Role in the certificate of the client at the other
// end of a stream that a Port has handed over. It is zero for a stream without TLS.
func CertificateIdentity(nc net.Conn) Identity {
	if p, ok := nc.(*prefixed); ok {
		nc = p.Conn
	}
	s, ok := nc.(*tlsStream)
	if !ok {
		return Identity{}
	}
	leaf := s.ConnectionState().PeerCertificates[0]
	return Identity{Subject: certs.Subject(leaf), Role: certs.Role(leaf), Verified: true}
}

// Certificates returns the certificates with which the peer has proved its name, its own
// certificate first. It returns nil without TLS. The caller must not modify them.
func (c *Conn) Certificates() []*x509.Certificate {
	if s, ok := c.nc.(*tlsStream); ok {
		return s.ConnectionState().PeerCertificates
	}
	return nil
}

// Refused counts and logs a stream that the port refused. Use it as StreamHandlers.Refused.
func (ep *Endpoint) Refused(r Refusal) {
	ep.stats.add(StreamsRefused, 1)
	switch {
	case errors.Is(r.Err, ErrCrowded):
		ep.crowded(r.Err)
		return
	case r.Err == ErrSaidNothing || r.Err == ErrClosed:
		ep.log.Debug().Err(r.Err).Stringer("remote", r.Remote).Msg("stream refused")
		return
	case isHTTP(r.Err):
		ep.stats.add(HTTPRefused, 1)
	}
	ep.log.Warn().Err(r.Err).Stringer("remote", r.Remote).Stringer("kind", r.Kind).Msg("stream refused")
}

// crowded counts and logs that a stranger was closed to make room.
func (ep *Endpoint) crowded(why error) {
	ep.stats.add(StrangersDisplaced, 1)
	ep.crowd.Warn().Err(why).Msg("strangers crowd the port: those silent for longest make room")
}
