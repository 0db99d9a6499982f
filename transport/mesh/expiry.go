package mesh

import (
	"crypto/x509"
	"net"
	"time"
)

// CertificateEnd returns when the certificates end by which the client at the other end of a
// stream, which a Port has handed over, has proved its name; zero for a stream without TLS.
func CertificateEnd(nc net.Conn) (end time.Time) {
	if p, ok := nc.(*prefixed); ok {
		nc = p.Conn
	}
	s, ok := nc.(*tlsStream)
	if !ok {
		return end
	}
	for _, chain := range s.ConnectionState().VerifiedChains { // any of them will do
		if one := endOf(chain); one.After(end) {
			end = one
		}
	}
	return end
}

// endOf is when the first certificate of a chain ends.
func endOf(chain []*x509.Certificate) time.Time {
	end := chain[0].NotAfter
	for _, c := range chain[1:] {
		if c.NotAfter.Before(end) {
			end = c.NotAfter
		}
	}
	return end
}

// endExpired says goaway on a connection whose peer has proved its name by a certificate that has
// ended since: it is Verified no more, and no further call of it is served. Calls and streams under
// way go on. It reaches nobody who has dialled anew with a good certificate.
func (c *Conn) endExpired(now int64) {
	if c.expires.IsZero() || c.life.parted > 0 || time.Now().Before(c.expires) {
		return
	}
	if vouched := c.ep.cfg.Vouched; vouched != nil && vouched(c.peer) {
		return
	}
	c.ep.stats.add(ConnsExpired, 1)
	c.ep.log.Info().Str("peer", c.peer.Subject).Stringer("remote", c.RemoteAddr()).Time("not_after", c.expires).
		Msg("connection ends: the peer's certificate has expired")
	c.retire(now, ErrCertificateExpired)
}
