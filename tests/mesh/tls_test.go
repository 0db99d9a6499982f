//go:build process && linux

package mesh

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/tests/fixture"
	"github.com/meshnode/meshnode/transport"
)

// pki holds the certificates that 'meshnode cert' creates for a cluster.
type pki struct {
	t      *testing.T
	dir    string
	client *transport.TLS // for clients outside the cluster; its files are reloaded repeatedly
}

// newPKI creates a CA, certificates for the given number of nodes, and one for a client.
func newPKI(t *testing.T, nodes int) *pki {
	t.Helper()
	p := &pki{t: t, dir: t.TempDir()}
	key := membership.FormatKey(membership.GenerateKey())
	if err := os.WriteFile(p.at("gossip.key"), []byte(key), 0o600); err != nil {
		t.Fatal(err)
	}
	p.makeCA("first")
	p.trust("first")
	for i := range nodes {
		p.issue("first", fmt.Sprintf("node-%d", i+1))
	}
	p.issue("first", "--role", "admin", "--client", "client")
	var err error
	p.client, err = transport.NewTLS(transport.TLSConfig{
		Load: transport.CredentialFiles(p.at("client.crt"), p.at("client.key"), p.at("trusted.crt")), Recheck: 10 * time.Millisecond,
	})
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func (p *pki) at(file string) string { return filepath.Join(p.dir, file) }

// meshnode runs a meshnode command, which must succeed.
func meshnode(t *testing.T, args ...string) string {
	t.Helper()
	return fixture.MustExecute(t, fixture.Meshnode(t), args...)
}

func (p *pki) makeCA(name string) {
	p.t.Helper()
	meshnode(p.t, "cert", "ca", "--dir", p.at(name), "--ca-name", name)
}

// trust makes all processes trust the CAs with these names.
func (p *pki) trust(names ...string) {
	p.t.Helper()
	var bundle []byte
	for _, name := range names {
		one, err := os.ReadFile(filepath.Join(p.at(name), "ca.crt"))
		if err != nil {
			p.t.Fatal(err)
		}
		bundle = append(bundle, one...)
	}
	err := os.WriteFile(p.at("trusted.new"), bundle, 0o600)
	if err = errors.Join(err, os.Rename(p.at("trusted.new"), p.at("trusted.crt"))); err != nil {
		p.t.Fatal(err)
	}
}

// issue issues certificates from a CA and installs them at the paths that the nodes load.
func (p *pki) issue(ca string, args ...string) {
	p.t.Helper()
	meshnode(p.t, append([]string{"cert", "issue", "--force", "--dir", p.at(ca)}, args...)...)
	name := args[len(args)-1]
	for _, end := range []string{".key", ".crt"} {
		if err := os.Rename(filepath.Join(p.at(ca), name+end), p.at(name+end)); err != nil {
			p.t.Fatal(err)
		}
	}
}

// flags returns the flags that give a process the certificate of name.
func (p *pki) flags(name string) []string {
	return append(p.files(name), "--gossip-key", "@"+p.at("gossip.key"))
}

func (p *pki) files(name string) []string {
	return []string{"--tls-ca", p.at("trusted.crt"), "--tls-cert", p.at(name + ".crt"), "--tls-key", p.at(name + ".key")}
}

// TestTLS runs a cluster with TLS, using certificates of 'meshnode cert'. A client with a
// certificate must be served, and one without must not. All certificates are replaced while calls
// run.
func TestTLS(t *testing.T) {
	const size = 3
	certs := newPKI(t, size)
	c := fixture.NewCluster(t, fixture.Config{TLS: certs.client})
	for range size {
		c.AddWith(func(n *fixture.Node) { n.Flags = append(certs.flags(n.Name), "--bootstrap-expect", fmt.Sprint(size)) })
	}
	c.AwaitConverged()
	first := c.Node(0)
	out := meshnode(t, append([]string{"call", "mesh.Echo", `{"data":"hi"}`, "--key", "k", "--addr", first.Addr}, certs.files("client")...)...)
	if !strings.Contains(out, `"data": "hi"`) {
		t.Errorf("the call gave %s", out)
	}
	checkUnauthenticatedClients(c, certs, first)
	rotate(c, certs)
	checkUntrustedNodes(c, certs)
}

// checkUnauthenticatedClients checks that clients without a certificate are not served.
func checkUnauthenticatedClients(c *fixture.Cluster, certs *pki, p *fixture.Node) {
	t := c.T
	cl := p.Client()
	before := counters(t, cl)
	_, err := client.Dial(context.Background(), p.Addr, client.Config{})
	if !errors.Is(err, transport.ErrTLSRequired) {
		t.Errorf("a plain client gets %v", err)
	}
	cmd := exec.Command(fixture.Meshnode(t), "members", "--addr", p.Addr)
	if said, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(said), "--tls-cert") {
		t.Errorf("the command without a certificate: %v, %s", err, said)
	}
	certs.makeCA("other")
	certs.issue("other", "--client", "stranger")
	cmd = exec.Command(fixture.Meshnode(t), append([]string{"members", "--addr", p.Addr, "--tls-ca", filepath.Join(certs.at("other"), "ca.crt")}, certs.files("stranger")[2:]...)...)
	if said, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(said), "signed by no CA that is trusted") {
		t.Errorf("a client of another CA: %v, %s", err, said)
	}
	failed := func() uint64 { return counters(t, cl)["tls_handshakes_failed"] - before["tls_handshakes_failed"] }
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { return failed() == 3 }, // a client may exit before the node has counted the failure
		func() string { return fmt.Sprintf("%d failed handshakes are counted, want 3", failed()) })
}

// rotate replaces the certificates and the CA under load. No call may fail, and the connections
// must stay open.
func rotate(c *fixture.Cluster, p *pki) {
	t := c.T
	clients := []*client.Client{c.Node(0).Client(), c.Node(1).Client()}
	load := startLoad(t, clients, once)
	reissue := func(ca string) {
		for _, m := range c.Nodes() {
			p.issue(ca, m.Name)
		}
		p.issue(ca, "--role", "admin", "--client", "client")
	}
	p.makeCA("second")
	for i, change := range []func(){
		func() { reissue("first") },
		func() { p.trust("first", "second") },
		func() { reissue("second") },
		func() { p.trust("second") },
	} {
		before := make(map[string]uint64)
		for _, m := range c.Nodes() {
			before[m.Name] = reloads(c, m)
		}
		mine := p.client.Stats()["tls_reloads"]
		change()
		testkit.EventuallyWithReason(t, testkit.Timeout, func() bool {
			for _, m := range c.Nodes() { // each check is also a handshake
				if reloads(c, m) == before[m.Name] {
					return false
				}
			}
			return p.client.Stats()["tls_reloads"] > mine
		}, func() string { return fmt.Sprintf("change %d was not noticed by all", i) })
	}
	calls, failed := load.stop()
	if failed > 0 {
		t.Errorf("%d of %d calls failed while certificates were replaced", failed, calls)
	}
	testkit.TargetAtMost(t, "the members still agree", c.AwaitConverged(), 5*time.Second)
	t.Logf("certificates and CA replaced: %d calls of a non-idempotent method, %d failed", calls, failed)
}

// reloads asks a member, over a separate connection, how often it has loaded new files.
func reloads(c *fixture.Cluster, p *fixture.Node) uint64 {
	ctx, cancel := context.WithTimeout(context.Background(), testkit.Timeout)
	defer cancel()
	cl, err := p.Dial()
	if err != nil {
		c.T.Errorf("%s: %v", p.Name, err)
		return 0
	}
	defer cl.Close()
	reply, err := adminrpc.Stats.Call(ctx, cl, &adminrpc.StatsRequest{})
	if err != nil {
		c.T.Errorf("%s: %v", p.Name, err)
		return 0
	}
	return reply.Counters["tls_reloads"]
}

// checkUntrustedNodes starts nodes that the cluster must refuse: one without a certificate, one with another
// node's certificate, and one with a certificate of another CA.
func checkUntrustedNodes(c *fixture.Cluster, p *pki) {
	t := c.T
	key := []string{"--join", c.Node(0).Addr, "--gossip-key", "@" + p.at("gossip.key")}
	plain := fixture.StartNode(t, "plain", fixture.FreeAddr(t), key...)
	p.issue("other", "node-4")
	foreign := fixture.StartNode(t, "node-4", fixture.FreeAddr(t), append(append(key, p.files("node-4")[2:]...),
		"--tls-ca", filepath.Join(p.at("other"), "ca.crt"))...)
	named := fixture.StartNode(t, "node-5", fixture.FreeAddr(t), append(key, p.files("node-1")...)...)
	if status := named.Wait(); status != 2 || !strings.Contains(named.Log.String(), "certificate of another name") {
		t.Errorf("a node with the certificate of another ended with %d: %s", status, named.Log)
	}
	for _, one := range []struct {
		*fixture.Node
		why string
	}{{plain, "TLS is required"}, {foreign, "no CA that is trusted"}} {
		testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { return strings.Contains(one.Log.String(), one.why) },
			func() string { return one.Name + " does not say why it is refused: " + one.Log.String() })
	}
	testkit.TargetAtMost(t, "the members still agree", c.AwaitConverged(), time.Second)
}
