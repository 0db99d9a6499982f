package node

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testca"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

// trustHarness has nodes whose certificates and trusted CAs a test replaces, as cert-manager replaces their files.
type trustHarness struct {
	*harness
	old, next *testca.CA
	files     sync.Map // a node's name → its *transport.Credentials
}

func newTrustHarness(t *testing.T) *trustHarness {
	l := &trustHarness{harness: newHarness(t), old: testca.New(t), next: testca.New(t)}
	l.edit = func(cfg *Config) {
		name := cfg.Name
		l.files.LoadOrStore(name, l.old.Credentials(t, name))
		var err error
		cfg.TLS, err = transport.NewTLS(transport.TLSConfig{Load: func() (*transport.Credentials, error) {
			creds, _ := l.files.Load(name)
			return creds.(*transport.Credentials), nil
		}})
		if err != nil {
			t.Fatal(err)
		}
		cfg.Gossip.Key = make([]byte, 32)
		cfg.Observer = strings.HasPrefix(name, "observer")
	}
	return l
}

func (l *trustHarness) replaceFiles(name string, issuer *testca.CA, trusted ...*testca.CA) {
	l.files.Store(name, issuer.Credentials(l.t, name, trusted...))
}

// wantServing lets the nodes notice each other's files, and requires that exactly the named ones are ready, and share all keys.
func (l *trustHarness) wantServing(names string) {
	l.t.Helper()
	time.Sleep(12 * time.Second)
	for _, n := range l.Nodes() {
		ready, why := n.Ready()
		if ready != strings.Contains(names, n.Name()) {
			l.t.Fatalf("%s is ready: %v (%s); want only %s", n.Name(), ready, why, names)
		}
		key := keysOf(l.Node(names[:1]), names[len(names)-1:], 1)[0]
		got, err := work.Call(l.t.Context(), n, &job{}, rpc.Key(key), rpc.Timeout(time.Second))
		switch {
		case !ready && (err == nil || !strings.Contains(why, "do not share a CA")):
			l.t.Errorf("%s is not ready because %s, and its call returns %v", n.Name(), why, err)
		case ready && (err != nil || !strings.HasSuffix(names, got.Node) || n.ClusterTable().Len() != len(names)):
			l.t.Errorf("%s has %d owners, and its call returns %+v, %v; want the owners %s", n.Name(), n.ClusterTable().Len(), got, err, names)
		}
	}
}

func TestOnlyTheLargerSideServesWhileTheCAIsReplaced(t *testing.T) {
	for cluster, steps := range map[string][]string{
		"abc":  {"ab", "bc", "abc"},
		"abcd": {"abc", "ab", "bcd", "abcd"}, // Of two equal sides, that with the oldest process serves.
	} {
		testcluster.Run(t, func(t *testing.T) {
			l := newTrustHarness(t)
			l.cluster(strings.Split(cluster, "")...)
			for i, serving := range steps {
				l.replaceFiles(cluster[len(cluster)-1-i:][:1], l.next)
				l.wantServing(serving)
			}
		})
	}
}

func TestNodeThatTheOthersRejectServesUntilItsConnectionsEnd(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newTrustHarness(t)
		l.cluster("a", "b", "c")
		l.replaceFiles("c", l.next, l.old, l.next)
		time.Sleep(time.Minute)
		l.wantServing("abc") // The open connections go on, in case the others get the CA soon.
		for _, n := range l.Nodes() {
			for _, p := range coreOf(n).router.View().Peers {
				if conn := p.Current(); conn != nil {
					conn.Close()
				}
			}
		}
		time.Sleep(time.Minute)
		l.wantServing("ab")
	})
}

func TestObserversWithAnotherCAStopNoServer(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newTrustHarness(t)
		l.cluster("a", "b")
		for _, name := range []string{"observer1", "observer2", "observer3"} {
			l.start(name)
		}
		for _, name := range []string{"observer1", "observer2", "observer3"} {
			l.replaceFiles(name, l.next)
		}
		l.wantServing("ab")
	})
}

// A node sends no state to members whose CA it does not trust, and they do not open its partitions without it.
func TestStateSurvivesACASplit(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newTrustHarness(t)
		a, _ := l.startCounterNode("a")
		b, _ := l.startCounterNode("b")
		c, _ := l.startCounterNode("c")
		agree(t, a, b, c)
		wantCounts(t, a, 1)
		l.replaceFiles("c", l.next)
		time.Sleep(time.Minute)
		l.replaceFiles("c", l.old)
		time.Sleep(time.Minute)
		wantCounts(t, a, 2)

		l.replaceFiles("c", l.next)
		time.Sleep(time.Minute)
		if err := c.Stop(t.Context()); err == nil {
			t.Error("Stop does not report that the state is lost")
		}
	})
}

// Pods' addresses are reused, so those of former members may now lead to a cluster with another CA.
func TestKnownPeersWithAnotherCADelayNoColdStart(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newTrustHarness(t)
		var former fixedPeers
		for _, name := range []string{"x", "y"} {
			l.replaceFiles(name, l.next)
			cfg := l.config(name)
			cfg.Cluster = "other"
			former = append(former, KnownPeer{Name: "former-" + name, Addr: l.launch(cfg).Addr()})
		}
		var nodes []*Node
		for _, name := range []string{"a", "b"} {
			cfg := l.config(name)
			cfg.Bind, cfg.Seeds, cfg.Join.PeerStore = l.addr(name), []string{l.addr("a"), l.addr("b")}, former
			nodes = append(nodes, l.runInBackground(cfg))
		}
		agree(t, nodes...)
	})
}

type fixedPeers []KnownPeer

func (p fixedPeers) Load() []KnownPeer    { return p }
func (fixedPeers) Save([]KnownPeer) error { return nil }
func (fixedPeers) String() string         { return "a fixed list" }

func TestReplacingTheCAWithABundleStopsNoNode(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newTrustHarness(t)
		nodes := l.cluster("a", "b", "c")
		changed := nodes[0].Changed()
		for _, step := range [][]*testca.CA{{l.old, l.old, l.next}, {l.next, l.old, l.next}, {l.next, l.next}} {
			for _, n := range nodes {
				l.replaceFiles(n.Name(), step[0], step[1:]...)
				for end := time.After(12 * time.Second); end != nil; {
					select {
					case <-changed:
						if changed = nodes[0].Changed(); nodes[0].ClusterTable().Len() != 3 {
							t.Fatalf("a has %d owners", nodes[0].ClusterTable().Len())
						}
					case <-end:
						end = nil
					}
				}
			}
		}
		l.wantServing("abc")
	})
}

func TestExpiredPeersStopNoHealthyNode(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newTrustHarness(t)
		for _, name := range []string{"a", "b"} {
			pair, err := l.old.IssueNode(name, time.Minute)
			l.files.Store(name, l.old.Parse(t, pair, err))
		}
		c := l.cluster("a", "b", "c")[2]
		time.Sleep(2 * time.Minute)
		l.replaceFiles("c", l.next) // It now knows the CA of neither peer, but they could not serve anyway.
		time.Sleep(time.Minute)
		if ready, why := c.Ready(); !ready || c.ClusterTable().Len() != 1 {
			t.Errorf("c has %d owners, and is not ready because %s", c.ClusterTable().Len(), why)
		}
	})
}

// A rollout starts two pods at once, which find each other under the seeds' name.
func TestNewNodesWithAnotherCAFormNoSecondCluster(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newTrustHarness(t)
		nodes := l.cluster("a", "b", "c")
		for _, name := range []string{"x", "y"} {
			l.replaceFiles(name, l.next)
			cfg := l.config(name)
			cfg.Bind = l.Machine(name).Addr().String() + ":7101"
			cfg.Seeds = append(cfg.Seeds, l.Machine("x").Addr().String()+":7101", l.Machine("y").Addr().String()+":7101")
			nodes = append(nodes, l.runInBackground(cfg))
		}
		l.wantWaiting(nodes[3:]...)
		for _, name := range []string{"a", "b", "c"} {
			l.replaceFiles(name, l.next)
		}
		agree(t, nodes...)
	})
}

func TestFirstNodeThatRestartsWithAnotherCABootstrapsNoSecondCluster(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newTrustHarness(t)
		addr := l.cluster("a", "b", "c")[0].Addr().String()
		l.Crash("a")
		time.Sleep(2 * time.Minute) // The others no longer gossip with it, and only look for it.
		l.replaceFiles("a", l.next)
		cfg := l.config("a")
		cfg.Bind, cfg.Seeds = addr, []string{addr}
		l.wantWaiting(l.runInBackground(cfg))
	})
}

func (l *trustHarness) runInBackground(cfg Config) *Node {
	n := l.build(cfg)
	go func() { _ = n.Run(context.Background()) }() // The test's end closes it.
	return n
}

func (l *trustHarness) wantWaiting(nodes ...*Node) {
	l.t.Helper()
	for range 60 {
		time.Sleep(time.Second)
		for _, n := range nodes {
			if ready, _ := n.Ready(); ready {
				l.t.Fatalf("%s serves with the members %v", n.Name(), n.Members().Names())
			}
		}
	}
	for _, n := range nodes {
		testkit.Eventually(l.t, waitTimeout, n.Name()+" names the cause", func() bool {
			_, why := n.Ready()
			return strings.Contains(why, "do not share a CA")
		})
	}
}
