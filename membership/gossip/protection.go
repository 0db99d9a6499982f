package gossip

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/transport/mtls"
)

// Protection has the settings of a node or a member that decide who can use its port.
type Protection struct {
	Bind      string
	Advertise string // empty: the bound address
	Cluster   string // empty: the user has not named it

	Secret       string
	TLS          *mtls.TLS
	HasGossipKey bool
	Insecure     bool
}

// Credentials returns those that protect the port, or nil if the port is plaintext. It fails if the settings contradict each
// other, or leave the port open to other machines by accident.
func (p *Protection) Credentials() (*mtls.TLS, error) {
	switch {
	case p.Secret != "" && (p.TLS != nil || p.HasGossipKey || p.Insecure):
		return nil, errors.New("a secret (--secret) cannot be combined with TLS (--tls-cert), a gossip key (--gossip-key) or Insecure (--insecure-mesh); remove those")
	case p.Secret != "":
		return mtls.NewFromSecret(p.Secret)
	case !p.isOpen():
		return p.TLS, nil
	case !p.Insecure:
		return nil, fmt.Errorf("%s is not on loopback, so anyone who reaches it would be an administrator, even with a gossip key. "+
			"Run 'meshnode keygen --out secret' once, copy that file to each machine, and start each node with 'meshnode run --secret @secret' (in Go, set Secret), or with TLS. "+
			"To join a running plaintext cluster, give --insecure-mesh (Insecure), and --cluster meshnode if it had no name; "+
			"it moves to a secret only with a stop of all its nodes", p.ExposedAddr())
	case p.Cluster == "":
		return nil, p.UnnamedError()
	}
	return nil, nil
}

// UnnamedError is the error for a cluster beyond loopback that has neither a secret nor a name.
func (p *Protection) UnnamedError() error {
	return fmt.Errorf("the cluster has no name, and %s is not on loopback; set Cluster (--cluster) to your application's name, "+
		"so that no other application merges with yours; a running cluster that was given no name has the name meshnode", p.ExposedAddr())
}

// isOpen reports whether other machines can use the port without credentials.
func (p *Protection) isOpen() bool { return p.Secret == "" && p.TLS == nil && p.ExposedAddr() != "" }

// WarnIfOpen logs one warning if other machines can use the port without credentials.
func (p *Protection) WarnIfOpen(log zerolog.Logger) {
	if p.isOpen() {
		log.Warn().Str("addr", p.ExposedAddr()).Msg("the mesh is insecure: anyone who reaches this address is an administrator; use a secret or TLS")
	}
}

// ExposedAddr returns Bind or Advertise if it is not on loopback, and otherwise "". It resolves no name, so each
// name but localhost counts as exposed.
func (p *Protection) ExposedAddr() string {
	for _, addr := range []string{p.Bind, p.Advertise} {
		host, _, _ := net.SplitHostPort(addr)
		ip, _ := netip.ParseAddr(host)
		if addr != "" && !ip.IsLoopback() && host != "localhost" {
			return addr
		}
	}
	return ""
}

// KeyIDs returns the member.KeyID of each gossip key.
func KeyIDs(keys [][]byte) (ids []uint64) {
	for _, key := range keys {
		ids = append(ids, member.KeyID(key))
	}
	return ids
}
