package mux

import (
	"context"
	"crypto/tls"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testca"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/transport/certs"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/mtls"
	"github.com/meshnode/meshnode/transport/portmux"
	"github.com/meshnode/meshnode/transport/sockets"
)

// tlsRefusal is a pair of processes that must fail to connect, with the error of each side.
type tlsRefusal struct {
	server, client     *mtls.TLS // nil: plaintext
	atServer, atClient error
	claims             string            // the name in the client's hello
	change             func(*tls.Config) // modifies the client's handshake; may be nil
}

// customTLS is a network that dials with a modified TLS configuration.
type customTLS struct {
	sockets.Network
	tls    *mtls.TLS
	change func(*tls.Config)
}

func (n customTLS) Dial(ctx context.Context, addr string) (net.Conn, error) {
	raw, err := n.Network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	config := mtls.ClientConfig(n.tls, mtls.ProtoMesh).Clone()
	n.change(config)
	return mtls.Client(ctx, n.tls, raw, config)
}

func refusals(t *testing.T) map[string]tlsRefusal {
	ours, other := testca.New(t), testca.New(t)
	now := time.Now()
	at := func(ca *testca.CA, name string, from, to time.Duration) *mtls.TLS {
		pair, err := ca.IssueNodeAt(name, now.Add(from), now.Add(to))
		return testca.Unchecked(t, ours.Parse(t, pair, err))
	}
	client := func() *mtls.Credentials {
		pair, err := ours.IssueClient("b", certs.DefaultValid)
		return ours.Parse(t, pair, err)
	}
	a, b := testca.TLS(t, ours.Credentials(t, "a")), testca.TLS(t, ours.Credentials(t, "b"))
	return map[string]tlsRefusal{
		"server of another CA":    {testca.TLS(t, other.Credentials(t, "b")), a, connerr.ErrCertificate, connerr.ErrUnknownCA, "a", nil},
		"client of another CA":    {b, testca.Unchecked(t, other.Credentials(t, "a", ours)), connerr.ErrUnknownCA, connerr.ErrUnknownCA, "a", nil},
		"server has expired":      {at(ours, "b", -2*time.Hour, -time.Hour), a, connerr.ErrCertificate, connerr.ErrCertificateExpired, "a", nil},
		"client has expired":      {b, at(ours, "a", -2*time.Hour, -time.Hour), connerr.ErrCertificateExpired, connerr.ErrCertificateExpired, "a", nil},
		"server is not valid yet": {at(ours, "b", time.Hour, 2*time.Hour), a, connerr.ErrCertificate, connerr.ErrCertificateExpired, "a", nil},
		"client is not valid yet": {b, at(ours, "a", time.Hour, 2*time.Hour), connerr.ErrCertificateExpired, connerr.ErrCertificateExpired, "a", nil},
		"server of another name":  {testca.Unchecked(t, ours.Credentials(t, "x")), a, connerr.ErrCertificateName, connerr.ErrCertificateName, "a", nil},
		"client of another name":  {b, testca.Unchecked(t, ours.Credentials(t, "x")), connerr.ErrCertificateName, connerr.ErrCertificateName, "a", nil},
		"client as a server":      {testca.Unchecked(t, client()), a, connerr.ErrCertificate, connerr.ErrCertificateUse, "a", nil},
		"client as a node":        {b, testca.Unchecked(t, client()), connerr.ErrCertificateName, connerr.ErrCertificateName, "b", nil},
		"no certificate": {b, a, connerr.ErrNoCertificate, connerr.ErrNoCertificate, "", func(c *tls.Config) {
			c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &tls.Certificate{}, nil }
		}},
		"TLS 1.2": {b, a, connerr.ErrTLSVersion, connerr.ErrTLSVersion, "", func(c *tls.Config) {
			c.MinVersion, c.MaxVersion = tls.VersionTLS12, tls.VersionTLS12
		}},
		"another protocol": {b, a, connerr.ErrTLSProtocol, connerr.ErrTLSProtocol, "", func(c *tls.Config) { c.NextProtos = []string{"h2"} }},
		"plain client":     {b, nil, connerr.ErrTLSRequired, connerr.ErrTLSRequired, "a", nil},
		"plain server":     {nil, a, connerr.ErrNoTLS, connerr.ErrNoTLS, "a", nil},
	}
}

// TestTLSRefusals checks that a process that must not get in is refused with a specific error on
// both sides, is counted, and is not served.
func TestTLSRefusals(t *testing.T) {
	for name, c := range refusals(t) {
		for kind, network := range map[string]sockets.Network{"sockets": sockets.System(), "memory": memnet.New(64 << 10)} {
			t.Run(name+" over "+kind, func(t *testing.T) {
				l := &harness{t, network}
				var log testkit.Log
				h := l.open(&log, c.server)
				ep := l.endpoint(Config{Name: "c", Limits: Limits{HandshakeTimeout: waitTimeout, DialTimeout: waitTimeout}})
				ep.cfg.Name, ep.cfg.TLS = c.claims, c.client // NewEndpoint would reject some of these
				if c.change != nil {
					ep.cfg.Network, ep.cfg.TLS = customTLS{network, c.client, c.change}, nil
				}
				conn, err := ep.Dial(context.Background(), h.addr, "b")
				if err == nil {
					_, err = conn.Call(context.Background(), &Request{Method: "m"})
				}
				is(t, "client", err, c.atClient, IsUnsent(err))
				testkit.Eventually(t, waitTimeout, c.atServer.Error()+" in the server's log", func() bool {
					return strings.Contains(log.String(), c.atServer.Error())
				})
				same(t, "calls served", h.stats.get(callsReceived), 0)
				refused := h.stats.get(connsRefused) + h.stats.get(streamsRefused)
				if c.server != nil {
					refused += c.server.Stats()["tls_handshakes_failed"]
				}
				if refused == 0 {
					t.Error("the server counts nothing")
				}
				same(t, "failed dials", ep.stats.get(dialsFailed), 1)
				testkit.Eventually(t, waitTimeout, "no connection", func() bool { return h.Conns()+ep.Conns() == 0 })
			})
		}
	}
}

// open returns a host called b with these credentials, valid or not.
func (l *harness) open(log *testkit.Log, x *mtls.TLS) *host {
	l.Helper()
	logger := zerolog.New(log)
	h := l.host(Config{Name: "b", Handler: echo{}, Logger: logger}, func(s *portmux.Handlers) {
		s.TLS = x
	})
	h.cfg.TLS = x
	return h
}

// TestCertificateMustMatchNodeName checks that a node does not start if its certificate lacks its
// name or is not for nodes.
func TestCertificateMustMatchNodeName(t *testing.T) {
	ca := testca.New(t)
	pair, err := ca.IssueClient("a", time.Hour)
	client := testca.TLS(t, ca.Parse(t, pair, err))
	for _, x := range []*mtls.TLS{testca.TLS(t, ca.Credentials(t, "b")), testca.TLS(t, ca.Credentials(t, "A")), client} {
		_, err := NewEndpoint(Config{Name: "a", TLS: x})
		is(t, "node a", err, connerr.ErrCertificate, false)
	}
	newEndpoint(t, Config{TLS: client})
	newEndpoint(t, Config{Name: "a", TLS: testca.TLS(t, ca.Credentials(t, "a"))})
}

// TestTLSGossip checks that gossip streams are for nodes only. Neither a client's certificate nor a
// plain stream may open one.
func TestTLSGossip(t *testing.T) {
	ca := testca.New(t)
	pair, err := ca.IssueClient("cli", time.Hour)
	client, node := testca.TLS(t, ca.Parse(t, pair, err)), testca.TLS(t, ca.Credentials(t, "a"))
	server := testca.TLS(t, ca.Credentials(t, "b"))
	for name, network := range map[string]sockets.Network{"sockets": sockets.System(), "memory": memnet.New(64 << 10)} {
		t.Run(name, func(t *testing.T) {
			l := &harness{t, network}
			got := make(chan string, 1)
			h := l.host(Config{Name: "b", TLS: server}, func(s *portmux.Handlers) {
				s.Gossip = func(nc net.Conn) {
					b := make([]byte, 5)
					n, _ := nc.Read(b)
					_, _ = nc.Write([]byte("hello"))
					got <- string(b[:n])
					_ = nc.Close()
				}
			})
			nc, err := portmux.GossipNetwork(node, l.net).Dial(context.Background(), h.addr)
			if err != nil {
				t.Fatal(err)
			}
			_, _ = nc.Write([]byte("\xf4abcd"))
			same(t, "at the server", receive(t, "stream", got), "\xf4abcd")
			b := make([]byte, 10)
			n, _ := nc.Read(b)
			same(t, "at the client", string(b[:n]), "hello")
			_ = nc.Close()

			failed := server.Stats()["tls_handshakes_failed"]
			nc, err = portmux.GossipNetwork(client, l.net).Dial(context.Background(), h.addr)
			if err == nil { // in TLS 1.3 the client finishes before the server
				_, err = nc.Read(b)
				_ = nc.Close()
			}
			is(t, "a client's certificate", err, connerr.ErrCertificate, false)
			plain := l.raw(h)
			plain.write([]byte("\xf4abcd"))
			plain.ended()
			testkit.Eventually(t, waitTimeout, "both to be counted", func() bool { return server.Stats()["tls_handshakes_failed"] == failed+2 })
			same(t, "gossip taken", len(got), 0)
		})
	}
}
