//go:build process && linux

package chaos

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fault"
	"github.com/meshnode/meshnode/tests/fixture"
	"github.com/meshnode/meshnode/transport"
)

// companyCA is a CA that signs many workloads, with certificates that openssl makes.
type companyCA struct {
	t   *testing.T
	dir string
}

func newCompanyCA(t *testing.T) *companyCA {
	ca := &companyCA{t, t.TempDir()}
	ca.request("ca", "/CN=company")
	ca.issue("admin", "/CN=operator", "email:operator@example.com")
	fixture.Must(t, os.WriteFile(ca.at("gossip.key"), []byte(membership.FormatKey(membership.GenerateKey())), 0o600))
	return ca
}

func (ca *companyCA) at(file string) string { return filepath.Join(ca.dir, file) }

func (ca *companyCA) request(file, subject string, args ...string) {
	fixture.MustExecute(ca.t, "openssl", append([]string{
		"req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "1",
		"-subj", subject, "-keyout", ca.at(file + ".key"), "-out", ca.at(file + ".crt"),
	}, args...)...)
}

func (ca *companyCA) issue(file, subject, names string) {
	ca.request(file, subject, "-CA", ca.at("ca.crt"), "-CAkey", ca.at("ca.key"), "-addext", "subjectAltName="+names,
		"-addext", "basicConstraints=CA:FALSE", "-addext", "extendedKeyUsage=serverAuth,clientAuth")
}

// flags returns those of a node.
func (ca *companyCA) flags(file, identities string) []string {
	flags := []string{"--profile", "lan", "--gossip-key", "@" + ca.at("gossip.key")}
	flags = append(flags, "--tls-ca", ca.at("ca.crt"), "--tls-cert", ca.at(file+".crt"), "--tls-key", ca.at(file+".key"))
	if identities != "" {
		flags = append(flags, "--tls-identity", identities)
	}
	return flags
}

// client returns credentials that accept the nodes with these names.
func (ca *companyCA) client(file string, nodes ...string) *transport.TLS {
	identities := map[string]string{}
	for _, name := range nodes {
		identities[name] = "node"
	}
	load := transport.CredentialFiles(ca.at(file+".crt"), ca.at(file+".key"), ca.at("ca.crt"))
	credentials, err := transport.NewTLS(transport.TLSConfig{Load: load, Identities: identities})
	fixture.Must(ca.t, err)
	return credentials
}

func countOf(t *testing.T, n *fixture.Node, counter string) uint64 {
	stats, err := adminrpc.Stats.Call(t.Context(), n.Client(), nil)
	fixture.Must(t, err)
	return stats.Counters[counter]
}

func TestNodesShareACertificate(t *testing.T) {
	for kind, names := range map[string]string{"service": "DNS:shop.example.com", "wildcard": "DNS:*.shop.example.com", "spiffe": "URI:spiffe://example.com/shop"} {
		t.Run(kind, func(t *testing.T) {
			fixture.InNetwork(t, func(network *fixture.Network) {
				_, identity, _ := strings.Cut(names, ":")
				ca := newCompanyCA(t)
				ca.issue("shop", "/O=company", names)
				flags := append(ca.flags("shop", identity+"=node,cn:operator=admin"), "--http", "0.0.0.0:7180")
				c := fixture.StartCluster(t, 3, fixture.Config{Flags: flags, TLS: ca.client("admin", identity), Network: network})
				c.AwaitConverged()
				checkOtherWorkload(c, ca, identity)

				ca.issue("shop", "/O=company", names)
				for _, n := range c.Nodes() {
					testkit.Eventually(t, testkit.Timeout, "it reloads its certificate", func() bool { return countOf(t, n, "tls_reloads") > 0 })
				}
				fault.CutLink.Inject(fault.Target{Victim: c.Node(0), Peer: c.Node(1)})
				through, err := client.Dial(t.Context(), c.Node(0).Addr, client.Config{TLS: c.TLS, ContactOnly: true, Timeout: testkit.Timeout})
				fixture.Must(t, err)
				defer through.Close()
				_, err = adminrpc.Ping.Call(t.Context(), through, nil, rpc.Peer(c.Node(1).Name))
				if fixture.Must(t, err); countOf(t, c.Node(0), "relayed_calls") == 0 {
					t.Error("no call was relayed")
				}
			})
		})
	}
}

// checkOtherWorkload uses a certificate of the same CA, which has a node's name and the role admin. Its owner has the gossip key too.
func checkOtherWorkload(c *fixture.Cluster, ca *companyCA, identity string) {
	t, seed := c.T, c.Node(0)
	ca.issue("other", "/CN=other", "DNS:node-1,DNS:intruder,DNS:a.shop.example.com,URI:meshnode-role:admin")
	if _, err := client.Dial(t.Context(), seed.Addr, client.Config{TLS: ca.client("other", identity)}); !errors.Is(err, transport.ErrCertificate) {
		t.Errorf("its call: %v", err)
	}
	for file, want := range map[string]int{"other": http.StatusUnauthorized, "admin": http.StatusOK} {
		own := ca.client(file, identity).Own().Certificate
		web := http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{Certificates: []tls.Certificate{own}, InsecureSkipVerify: true}}}
		response, err := web.Get("https://" + seed.Host.IP + ":7180/v1/members")
		fixture.Must(t, err)
		if _ = response.Body.Close(); response.StatusCode != want {
			t.Errorf("the request of %s: %s", file, response.Status)
		}
	}

	intruder := c.Network.AddHost().StartNode("intruder", append(ca.flags("other", "intruder=node,"+identity+"=node"), "--join", seed.Addr)...)
	defer intruder.Kill()
	intruder.Current().AwaitLog("failed to join")
	if _, err := client.Dial(t.Context(), intruder.Addr, client.Config{TLS: c.TLS}); !errors.Is(err, transport.ErrCertificateName) {
		t.Errorf("a call to it: %v", err)
	}
	c.AwaitConverged()
}

func TestClusterMovesToASharedCertificateUnderLoad(t *testing.T) {
	ca := newCompanyCA(t)
	names := []string{"node-1", "node-2", "node-3", "shop.example.com"}
	for _, name := range names {
		ca.issue(name, "/O=company", "DNS:"+name)
	}
	c := fixture.NewCluster(t, fixture.Config{TLS: ca.client("admin", names...)})
	for range 3 {
		c.AddWith(func(n *fixture.Node) { n.Flags = ca.flags(n.Name, "") })
	}
	c.AwaitConverged()
	caller, err := client.Dial(t.Context(), c.Node(0).Addr+","+c.Node(1).Addr, client.Config{TLS: c.TLS, Timeout: testkit.Timeout})
	fixture.Must(t, err)
	defer caller.Close()
	ctx, load, stop := fixture.Background(t)
	defer stop()
	load.Go(func() {
		for i := 0; pause.Sleep(ctx, time.Millisecond); i++ {
			if _, err := adminrpc.Echo.Call(ctx, caller, nil, rpc.Key(fmt.Sprint(i))); err != nil && ctx.Err() == nil {
				t.Error(err)
				return
			}
		}
	})

	both := strings.Join(names, "=node,") + "=node,cn:operator=admin"
	for _, step := range []struct{ file, identities string }{{"", both}, {names[3], both}, {names[3], names[3] + "=node,cn:operator=admin"}} {
		for _, n := range c.Nodes() {
			n.Terminate()
			n.Flags = ca.flags(cmp.Or(step.file, n.Name), step.identities)
			n.Start()
			c.AwaitConverged()
		}
	}
}
