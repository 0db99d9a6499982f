package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership/internal/timing"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/wire"
)

func TestMain(m *testing.M) { os.Exit(testkit.Run(m, 5*time.Second)) }

// harness runs nodes on an in-memory network or on loopback sockets, and can drop their traffic. A
// map lookup replaces the mesh protocol for Identify and Reach.
type harness struct {
	t     testing.TB
	name  string              // of the cluster
	mem   *memNetwork         // used instead of sockets in virtual time
	sleep func(time.Duration) // makes virtual time pass; nil in real time

	mu        sync.Mutex
	nodes     map[netip.AddrPort]*testNode
	blocked   func(from, to netip.AddrPort) bool
	blackhole func(to netip.AddrPort) bool                 // addresses at which dials hang
	behind    func(from, to netip.AddrPort) netip.AddrPort // where a virtual address leads; nil: none is
	noUDP     atomic.Bool                                  // packets get lost
	hosts     map[string][]netip.Addr
	boots     uint64
}

// testNode is one process of the harness.
type testNode struct {
	*Cluster
	harness *harness
	cfg     Config
	addr    netip.AddrPort
	logs    *testkit.Log

	sockets []interface{ Close() error }
	serving sync.WaitGroup
	packets atomic.Int64 // sent, or lost
	stalled atomic.Int32 // dials that wait for stallsDials
	asked   sync.Map     // addresses passed to Identify
	once    sync.Once

	stallsDials atomic.Bool // its dials hang until they time out
}

// newHarness returns a harness on loopback sockets. Its cluster name is unique, because another
// test may reuse its ports.
func newHarness(t testing.TB) *harness {
	name := fmt.Sprintf("test-%d-%s", os.Getpid(), t.Name())
	return &harness{t: t, name: name[:min(len(name), wire.MaxName)], nodes: map[netip.AddrPort]*testNode{}, hosts: map[string][]netip.Addr{}}
}

// The errors of a dial where traffic is cut, and where nobody listens.
var (
	errCut     = &net.OpError{Op: "dial", Net: "tcp", Err: errors.New("test: no route")}
	errRefused = &net.OpError{Op: "dial", Net: "tcp", Err: errors.New("test: connection refused")}
)

func (h *harness) reachable(from, to netip.AddrPort) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.blocked == nil || !h.blocked(from, to)
}

// cut drops all traffic for which blocked is true, in both directions.
func (h *harness) cut(blocked func(a, b netip.AddrPort) bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.blocked = nil
	if blocked != nil {
		h.blocked = func(a, b netip.AddrPort) bool { return blocked(a, b) || blocked(b, a) }
	}
}

// route returns the address at which traffic to an address arrives.
func (h *harness) route(from, to netip.AddrPort) netip.AddrPort {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.behind != nil {
		return h.behind(from, to)
	}
	return to
}

func (h *harness) setHost(name string, addrs ...netip.Addr) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.hosts[name] = addrs
}

// config returns a working config, with a later boot id than all before.
func (h *harness) config(name string, seeds ...string) Config {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.boots++
	return Config{
		Name: name, Cluster: h.name, Profile: Local, RandSeed: h.boots,
		Join: member.JoinConfig{Seeds: seeds, Bootstrap: len(seeds) == 0},
		Meta: member.Meta{
			Boot: member.NewBootID(time.Now(), rand.New(rand.NewPCG(h.boots, 1))) + h.boots<<20,
			Zone: "z1", Weight: 1, Protocol: 1, Params: member.TableParams{Partitions: 1 << 14, SlackPermille: 50},
		},
	}
}

// open starts a node that has not joined. at is its address in virtual time, or zero for a free
// one.
func (h *harness) open(cfg Config, at netip.AddrPort) *testNode {
	h.t.Helper()
	n := &testNode{harness: h, cfg: cfg, logs: &testkit.Log{}}
	var listener net.Listener
	if h.mem != nil {
		n.addr, n.cfg.Packets = h.mem.open(at)
	} else {
		listener, n.cfg.Packets = listen(h.t)
		n.addr = listener.Addr().(*net.TCPAddr).AddrPort()
		n.sockets = append(n.sockets, listener)
	}
	n.sockets = append(n.sockets, n.cfg.Packets)
	n.cfg.Packets = &testPackets{PacketConn: n.cfg.Packets, node: n}
	n.cfg.Network, n.cfg.Identify, n.cfg.Reach = testNetwork{node: n}, n.identify, n.reach
	n.cfg.Advertise = cmp.Or(n.cfg.Advertise, n.addr)
	n.cfg.Logger = zerolog.New(n.logs).Level(zerolog.InfoLevel)
	var err error
	if n.Cluster, err = New(n.cfg); err != nil {
		h.t.Fatal(err)
	}
	if err := n.Start(); err != nil {
		h.t.Fatal(err)
	}
	h.mu.Lock()
	h.nodes[n.addr] = n
	h.mu.Unlock()
	if listener != nil {
		n.serving.Go(func() {
			for {
				conn, err := listener.Accept()
				if err != nil {
					return
				}
				n.ServeStream(conn)
			}
		})
	}
	h.t.Cleanup(n.crash)
	return n
}

// start opens a node and makes it join.
func (h *harness) start(name string, seeds ...string) *testNode {
	h.t.Helper()
	return h.startConfig(h.config(name, seeds...))
}

func (h *harness) startConfig(cfg Config) *testNode {
	h.t.Helper()
	n := h.open(cfg, netip.AddrPort{})
	n.mustJoin()
	return n
}

func (n *testNode) mustJoin() {
	n.harness.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	if err := n.Join(ctx); err != nil {
		n.harness.t.Fatalf("%s: %v", n.cfg.Name, err)
	}
}

// crash stops the node without a leave message.
func (n *testNode) crash() {
	n.once.Do(func() {
		n.harness.mu.Lock()
		delete(n.harness.nodes, n.addr)
		n.harness.mu.Unlock()
		n.Stop()
		for _, s := range n.sockets {
			_ = s.Close()
		}
		n.serving.Wait()
	})
}

// all returns the nodes that have not crashed.
func (h *harness) all() []*testNode {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Collect(maps.Values(h.nodes))
}

func (n *testNode) seed() string { return n.addr.String() }

// identify takes the place of a request over the mesh protocol.
func (n *testNode) identify(ctx context.Context, addr netip.AddrPort) (member.Identity, error) {
	n.asked.Store(addr, true)
	if addr = n.harness.route(n.addr, addr); !n.harness.reachable(n.addr, addr) {
		return member.Identity{}, errCut
	}
	n.harness.mu.Lock()
	other, blackhole := n.harness.nodes[addr], n.harness.blackhole
	n.harness.mu.Unlock()
	switch {
	case ctx.Err() != nil:
		return member.Identity{}, ctx.Err()
	case other == nil && blackhole != nil && blackhole(addr):
		<-ctx.Done()
		return member.Identity{}, ctx.Err()
	case other == nil:
		return member.Identity{}, errRefused
	case other.cfg.Cluster != n.cfg.Cluster:
		return member.Identity{}, fmt.Errorf("%w: %q", member.ErrClusterMismatch, other.cfg.Cluster)
	case member.KeyID(other.cfg.GossipKey) != member.KeyID(n.cfg.GossipKey):
		return member.Identity{}, member.ErrGossipKeyMismatch
	}
	return member.Identity{Name: other.cfg.Name, Boot: other.cfg.Meta.Boot}, nil
}

// listen opens a TCP and a UDP socket on the same free loopback port.
func listen(t testing.TB) (net.Listener, net.PacketConn) {
	t.Helper()
	for try := 0; ; try++ {
		l, err := transport.System().Listen(t.Context(), "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		p, err := transport.System().ListenPacket(t.Context(), l.Addr().String())
		if err == nil {
			return l, p
		}
		if _ = l.Close(); try == 50 {
			t.Fatal(err)
		}
	}
}

// waitMembers waits until all nodes see exactly these names. For the given nodes, the boot ids must match
// as well, as a former process has the same name.
func waitMembers(t testing.TB, timeout time.Duration, nodes []*testNode, names ...string) time.Duration {
	t.Helper()
	slices.Sort(names)
	start := time.Now()
	for _, n := range nodes {
		testkit.Eventually(t, timeout, fmt.Sprintf("%s sees %v", n.cfg.Name, names), func() bool {
			seen := n.Snapshot()
			return slices.Equal(seen.Names(), names) && !slices.ContainsFunc(nodes, func(other *testNode) bool {
				m, ok := seen.Find(other.cfg.Name)
				return ok && m.Boot != other.cfg.Meta.Boot
			})
		})
	}
	return time.Since(start)
}

// health returns a member as a node's Members lists it.
func (n *testNode) health(name string) (member.Info, bool) {
	members, err := n.Members(n.harness.t.Context())
	if err != nil {
		n.harness.t.Fatal(err)
	}
	i := slices.IndexFunc(members, func(m member.Info) bool { return m.Name == name })
	if i < 0 {
		return member.Info{}, false
	}
	return members[i], true
}

// timingOf returns the timings of a profile.
func timingOf(p Profile) timing.Config { return timing.Of(p.String()) }

// hasAsked reports whether the node has called Identify for addr.
func (n *testNode) hasAsked(addr netip.AddrPort) bool {
	_, ok := n.asked.Load(addr)
	return ok
}

// merge merges the clusters of n and other with a push/pull.
func (n *testNode) merge(other *testNode) {
	n.harness.t.Helper()
	if err := n.list.PushPull(other.cfg.Name, other.addr); err != nil {
		n.harness.t.Fatal(err)
	}
}

// addHint makes a node that has not joined try addr in its next round.
func (n *testNode) addHint(addr netip.AddrPort) {
	n.AddCandidate(addr, 0)
	n.harness.sleep(time.Millisecond)
}
