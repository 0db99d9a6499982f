package mux

import (
	"context"
	"net"
	"sync"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testca"
	"github.com/meshnode/meshnode/transport/mtls"
	"github.com/meshnode/meshnode/transport/sockets"
)

// clientName is the name in the certificate of a client that has no name in the mesh.
const clientName = "clientName"

// tlsNet makes the endpoints of a harness use TLS. Streams that the test itself dials use TLS too,
// with the certificate of anyone.
type tlsNet struct {
	sockets.Network
	t  testing.TB
	ca *testca.CA

	mu   sync.Mutex
	made map[string]*mtls.TLS // by name
}

func newTLSNet(t testing.TB, network sockets.Network) *tlsNet {
	return &tlsNet{Network: network, ca: testca.New(t), t: t, made: make(map[string]*mtls.TLS)}
}

// configure gives an endpoint a certificate for its name.
func (n *tlsNet) configure(cfg *Config) {
	cfg.Network = n.Network
	if cfg.TLS == nil {
		cfg.TLS = n.of(cfg.Name)
	}
}

func (n *tlsNet) of(name string) *mtls.TLS {
	n.mu.Lock()
	defer n.mu.Unlock()
	if name == "" {
		name = clientName
	}
	if n.made[name] == nil {
		n.made[name] = testca.TLS(n.t, n.ca.Credentials(n.t, name))
	}
	return n.made[name]
}

func (n *tlsNet) Dial(ctx context.Context, addr string) (net.Conn, error) {
	raw, err := n.Network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	t := n.of(clientName)
	return mtls.Client(ctx, t, raw, mtls.ClientConfig(t, mtls.ProtoMesh))
}
