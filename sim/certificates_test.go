package sim_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/certs"
)

// clusterCerts holds the credentials of all nodes. The nodes notice changes as they would with
// files.
type clusterCerts struct {
	t *testing.T

	mu    sync.Mutex
	ca    *certs.Authority
	now   map[string]*transport.Credentials
	lasts map[string]time.Duration // validity of first certificates; all others last a day
}

// withTLS makes the nodes of a cluster use TLS.
func withTLS(t *testing.T, cfg *sim.Config, lasts map[string]time.Duration) *clusterCerts {
	c := &clusterCerts{t: t, now: make(map[string]*transport.Credentials), lasts: lasts}
	cfg.Node = func(_ int, n *node.Config) {
		last := 24 * time.Hour
		if d, ok := lasts[n.Name]; ok {
			last = d
		}
		c.issue(n.Name, last)
		security, err := transport.NewTLS(transport.TLSConfig{Load: func() (*transport.Credentials, error) {
			c.mu.Lock()
			defer c.mu.Unlock()
			return c.now[n.Name], nil
		}})
		if err != nil {
			t.Error(err)
		}
		n.TLS, n.Gossip.Insecure = security, true
	}
	return c
}

// issue creates a new certificate from the latest CA and assigns it to a node.
func (c *clusterCerts) issue(name string, valid time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ca == nil {
		c.renewCALocked()
	}
	pair, err := c.ca.IssueNode(name, valid)
	var cert tls.Certificate
	if err == nil {
		cert, err = tls.X509KeyPair(pair.Cert, pair.Key)
	}
	pool := x509.NewCertPool()
	if err != nil || !pool.AppendCertsFromPEM(c.ca.Pair().Cert) {
		c.t.Error(err)
	}
	c.now[name] = &transport.Credentials{Certificate: cert, CAs: pool}
}

func (c *clusterCerts) renewCALocked() {
	var err error
	if c.ca, err = certs.NewAuthority(certs.AuthorityOptions{}); err != nil {
		c.t.Error(err)
	}
}

// lists returns an error unless node i lists the member name with the given identity and a reason
// that contains why.
func lists(t *testing.T, c *sim.Cluster, i int, name, identity, why string) error {
	reply, err := admin.Members.Call(t.Context(), c.Node(i), &admin.MembersRequest{}, rpc.Peer(c.Member(i).Name))
	if err != nil {
		return err
	}
	for _, m := range reply.Members {
		if m.Name == name {
			if m.Identity != identity || !strings.Contains(m.Doubt, why) {
				return fmt.Errorf("%s lists %s as %q (%s), want %q (%s)", c.Member(i).Name, name, m.Identity, m.Doubt, identity, why)
			}
			serving := "serving"
			if identity != "proven" {
				serving = identity // the member says that it serves, but gets no calls
			}
			if m.Serving != serving {
				return fmt.Errorf("%s lists %s (%s) as %s, want %s", c.Member(i).Name, name, identity, m.Serving, serving)
			}
			return nil
		}
	}
	return fmt.Errorf("%s does not list %s", c.Member(i).Name, name)
}

func secureConfig() sim.Config {
	return sim.Config{Nodes: 3, Profile: membership.Local, Table: router.Params{Partitions: 1 << 8}}
}

// A member with an expired certificate owns no partitions in any table, including its own, and
// reports why. It recovers with a new certificate.
func TestCertificateExpires(t *testing.T) {
	cfg := secureConfig()
	valid := testkit.Size(30*time.Second, 2*time.Minute)
	c := withTLS(t, &cfg, map[string]time.Duration{"n001": valid + max(valid/2, 30*time.Second), "n002": valid})
	testsim.Test(t, cfg, func(t *testing.T, mesh *sim.Cluster) {
		time.Sleep(valid / 2)
		c.issue("n001", 24*time.Hour) // before the old one expires
		time.Sleep(valid/2 - 10*time.Second)
		mesh.MustConverge(t, time.Second)
		time.Sleep(20 * time.Second)
		for i := range 2 {
			n := mesh.Node(i)
			if names := n.ClusterTable().Members(); len(names) != 2 || n.ClusterTable().Has("n002") {
				t.Errorf("%s routes by %v", n.Name(), names)
			}
			if got := n.Stats()["identities_lapsed"]; got != 1 {
				t.Errorf("%s counts %d as lapsed", n.Name(), got)
			}
			if err := errors.Join(lists(t, mesh, i, "n002", "expired", "expired"), lists(t, mesh, i, mesh.Member(1-i).Name, "proven", "")); err != nil {
				t.Error(err)
			}
		}
		n := mesh.Node(2)
		if ready, why := n.Ready(); ready || !strings.Contains(why, "own certificate") || n.ClusterTable().Has("n002") {
			t.Errorf("n002 is ready %v (%s) and routes by %v", ready, why, n.ClusterTable().Members())
		}
		if err := lists(t, mesh, 2, "n002", "expired", "expired"); err != nil {
			t.Error(err)
		}
		c.issue("n002", 24*time.Hour)
		mesh.MustConverge(t, 30*time.Second)
		time.Sleep(max(valid, 40*time.Second))
		mesh.MustConverge(t, time.Second) // n001's first certificate no longer matters
		if got := mesh.Node(0).Stats()["identities_lapsed"]; got != 1 {
			t.Errorf("%d lapsed in the end", got)
		}
	})
}

// A member whose CA is no longer trusted loses its partitions too, even if its certificate has not
// expired and its connections are open.
func TestUntrustedCALosesPartitions(t *testing.T) {
	cfg := secureConfig()
	c := withTLS(t, &cfg, nil)
	testsim.Test(t, cfg, func(t *testing.T, mesh *sim.Cluster) {
		c.mu.Lock()
		c.renewCALocked()
		c.mu.Unlock()
		c.issue("n000", time.Hour)
		c.issue("n001", time.Hour)
		mesh.Eventually(t, 30*time.Second, func() error {
			for i := range 2 {
				if table := mesh.Node(i).ClusterTable(); table.Has("n002") || table.Len() != 2 {
					return fmt.Errorf("n00%d routes by %v", i, table.Members())
				}
				if err := lists(t, mesh, i, "n002", "expired", "signed by no CA"); err != nil {
					return err
				}
			}
			return nil
		})
		c.issue("n002", time.Hour)
		mesh.MustConverge(t, 30*time.Second)
	})
}

// A joining node verifies a member that it cannot reach through a relay, so it has the same table as the others.
func TestJoinWithUnreachableMember(t *testing.T) {
	cfg := secureConfig()
	cfg.Nodes = 4
	withTLS(t, &cfg, nil)
	testsim.Test(t, cfg, func(t *testing.T, mesh *sim.Cluster) {
		if err := mesh.Stop(3); err != nil {
			t.Fatal(err)
		}
		heal := mesh.Change([]int{3}, []int{2}, func(l *sim.Link) { l.Cut = true })
		begun := mesh.Now()
		if err := errors.Join(mesh.Boot(3), mesh.AwaitReady(t.Context(), 3)); err != nil {
			t.Fatal(err)
		}
		if took := mesh.Now() - begun; took > 20*time.Second {
			t.Errorf("ready after %v", took)
		}
		if table := mesh.Node(3).ClusterTable(); table.Len() != 4 {
			t.Errorf("it routes by %v", table.Members())
		}
		heal()
		mesh.MustConverge(t, time.Minute)
	})
}
