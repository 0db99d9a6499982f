//go:build process && linux

package chaos

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fixture"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/certs"
)

var countJobs = rpc.NewMethod[struct{}, int64]("jobstats.Count")

func TestStatefulServicesRecoverFromKills(t *testing.T) {
	for _, name := range []string{"idle", "saturated with TLS", "saturated", "idle with TLS"}[:testkit.Size(2, 4)] {
		t.Run(name, func(t *testing.T) {
			c := startStateful(t, strings.HasSuffix(name, "TLS"))
			if strings.HasPrefix(name, "saturated") {
				defer saturate(t, c.Local)()
			}
			kills := testkit.Size(2, 20)
			var proved []time.Duration
			for i := range kills {
				if took, isProved := killAndRestart(c, c.Node(i%5)); isProved {
					proved = append(proved, took.Round(time.Millisecond))
				}
			}
			if len(proved) == 0 {
				t.Fatalf("none of %d exits was proved", kills)
			}
			slices.Sort(proved)
			t.Logf("%d of %d exits were proved; all keys were served again after %v", len(proved), kills, proved)
			testkit.TargetAtMost(t, "the median recovery", proved[len(proved)/2], 250*time.Millisecond)
		})
	}
}

// startStateful starts five members with a handoff and a shard group, and an observer in the test's process.
func startStateful(t *testing.T, hasTLS bool) *fixture.Cluster {
	cfg := fixture.Config{Worker: []string{fixture.Worker(t, "worker"), "serve"}, Flags: []string{"-profile", "lan", "-values", "stateful"}}
	if hasTLS {
		dir := t.TempDir()
		cfg.TLS = issueCertificates(t, dir, "local", "node-1", "node-2", "node-3", "node-4", "node-5")
		cfg.Flags = append(cfg.Flags, "-certs", dir)
	}
	c := fixture.StartCluster(t, 5, cfg)
	c.StartLocal(node.Config{Observer: true, TLS: cfg.TLS, Gossip: node.Gossip{Insecure: true}, Calls: rpc.CallPolicy{Timeout: testkit.Timeout}}, nil)
	c.AwaitOwners("values")
	c.AwaitConverged()
	return c
}

// issueCertificates writes a certificate for each node, and returns the credentials of the first.
func issueCertificates(t *testing.T, dir string, names ...string) *transport.TLS {
	files := func(name string) (cert, key string) {
		return filepath.Join(dir, name+".crt"), filepath.Join(dir, name+".key")
	}
	write := func(pair *certs.Pair, name string) {
		cert, key := files(name)
		fixture.Must(t, pair.WriteFiles(cert, key, false))
	}
	authority, err := certs.NewAuthority(certs.AuthorityOptions{})
	fixture.Must(t, err)
	write(authority.Pair(), "ca")
	for _, name := range names {
		pair, err := authority.IssueNode(name, certs.DefaultValid)
		fixture.Must(t, err)
		write(pair, name)
	}
	cert, key := files(names[0])
	credentials, err := transport.NewTLS(transport.TLSConfig{Load: transport.CredentialFiles(cert, key, filepath.Join(dir, "ca.crt"))})
	fixture.Must(t, err)
	return credentials
}

// saturate keeps 128 calls in flight, none of which may fail.
func saturate(t *testing.T, from rpc.Caller) (stop func()) {
	ctx, callers, stop := fixture.Background(t)
	for i := range 128 {
		callers.Go(func() {
			for call := 0; ctx.Err() == nil; call++ {
				if _, err := values.Get.Call(ctx, from, nil, rpc.Key(fmt.Sprint(i, "-", call%100))); err != nil && ctx.Err() == nil {
					t.Error(err)
					return
				}
			}
		})
	}
	return stop
}

// killAndRestart returns how soon both services had all their keys again, and whether all survivors have proved the exit.
func killAndRestart(c *fixture.Cluster, victim *fixture.Node) (took time.Duration, isProved bool) {
	survivors := slices.DeleteFunc(c.Live(), func(n *fixture.Node) bool { return n == victim })
	values.SetAll(c.T, c.Local, 1)
	awaitJobs(c, c.Live())
	before := provedExits(c, survivors)

	began := time.Now()
	victim.Kill()
	var calls sync.WaitGroup
	calls.Go(func() { values.SetAll(c.T, c.Local, 2) })
	awaitJobs(c, survivors)
	calls.Wait()
	took = time.Since(began)

	isProved = provedExits(c, survivors)-before == uint64(len(survivors))
	c.AwaitConverged()
	victim.Start()
	c.AwaitConverged()
	values.WantAll(c.T, c.Local, 2)
	return took, isProved
}

func awaitJobs(c *fixture.Cluster, nodes []*fixture.Node) {
	testkit.Eventually(c.T, testkit.Timeout, "all shard keys run", func() bool {
		var sum int64
		for _, n := range nodes {
			if count, err := countJobs.Call(c.T.Context(), c.Local, nil, rpc.Peer(n.Name)); err == nil {
				sum += *count
			}
		}
		return sum == 200
	})
}

func provedExits(c *fixture.Cluster, nodes []*fixture.Node) (sum uint64) {
	for _, n := range nodes {
		stats, err := adminrpc.Stats.Call(c.T.Context(), c.Local, nil, rpc.Peer(n.Name))
		fixture.Must(c.T, err)
		sum += stats.Counters["proved_exits"]
	}
	return sum
}

func TestFirewallProvesNoExit(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		c := startValues(t, network, 5, "-values", "handoff")
		values.SetAll(t, c.Local, 1)
		victim := c.Node(2)
		for _, rules := range [][]string{
			{"INPUT -p tcp"},
			{"INPUT -p tcp", "OUTPUT -p tcp"},
			{"INPUT -p tcp", "OUTPUT -p tcp", "INPUT -p udp", "OUTPUT -p udp"},
			{"INPUT -p tcp --syn", "INPUT -p udp"},
		} {
			repair := victim.Host.Reject(rules...)
			var calls sync.WaitGroup
			calls.Go(func() { values.SetAll(t, c.Local, 1) })
			time.Sleep(1500 * time.Millisecond) // The fault outlasts a proof.
			repair()
			calls.Wait()
		}
		if exits := provedExits(c, c.Nodes()); exits > 0 {
			t.Errorf("a live process was omitted %d times", exits)
		}
	})
}
