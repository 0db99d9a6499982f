package membership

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

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/rs/zerolog"
)

func TestMain(m *testing.M) { os.Exit(testkit.Run(m, 5*time.Second)) }

// harness is a network of nodes on loopback sockets whose traffic can be cut. A map takes the place
// of the mesh protocol: Identify looks the node up in it.
type harness struct {
	t    testing.TB
	name string              // of the cluster
	mem  *memory             // used instead of sockets in virtual time
	pass func(time.Duration) // makes virtual time pass; nil in real time

	mu      sync.Mutex
	nodes   map[netip.AddrPort]*testNode
	blocked func(from, to netip.AddrPort) bool
	dark    func(to netip.AddrPort) bool                 // addresses at which dials hang
	behind  func(from, to netip.AddrPort) netip.AddrPort // where a virtual address leads; nil: none is
	noUDP   atomic.Bool                                  // packets get lost
	hosts   map[string][]netip.Addr
	boots   uint64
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
	once    sync.Once
}

// newHarness gives its cluster a unique name. Another harness soon uses a port that this one
// closes, and its nodes must not be taken for lost ones.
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
		Join: JoinConfig{Seeds: seeds, Bootstrap: len(seeds) == 0},
		Meta: Meta{
			Boot: NewBootID(time.Now(), rand.New(rand.NewPCG(h.boots, 1))) + h.boots<<bootRandomBits,
			Zone: "z1", Weight: 1, Protocol: 1, Params: TableParams{Partitions: 1 << 14, SlackPermille: 50},
		},
	}
}

// open starts a node that has not joined. at is its address, or the zero value for a free one.
func (h *harness) open(cfg Config, at netip.AddrPort) *testNode {
	h.t.Helper()
	n := &testNode{harness: h, cfg: cfg, logs: &testkit.Log{}}
	var listener net.Listener
	if h.mem != nil {
		n.addr, n.cfg.Packets = h.mem.open(at)
	} else {
		listener, n.cfg.Packets = listen(h.t, at)
		n.addr = listener.Addr().(*net.TCPAddr).AddrPort()
		n.sockets = append(n.sockets, listener)
	}
	n.sockets = append(n.sockets, n.cfg.Packets)
	n.cfg.Packets = &testPackets{PacketConn: n.cfg.Packets, node: n}
	n.cfg.Network, n.cfg.Identify, n.cfg.Reach = testNetwork{n}, n.identify, n.reach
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
				n.serve(conn)
			}
		})
	}
	h.t.Cleanup(n.crash)
	return n
}

func (n *testNode) serve(conn net.Conn) { n.ServeStream(conn) }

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

// crash ends the node without a leave message.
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
func (n *testNode) identify(ctx context.Context, addr netip.AddrPort) (Identity, error) {
	if addr = n.harness.route(n.addr, addr); !n.harness.reachable(n.addr, addr) {
		return Identity{}, errCut
	}
	n.harness.mu.Lock()
	other, dark := n.harness.nodes[addr], n.harness.dark
	n.harness.mu.Unlock()
	switch {
	case ctx.Err() != nil:
		return Identity{}, ctx.Err()
	case other == nil && dark != nil && dark(addr):
		<-ctx.Done()
		return Identity{}, ctx.Err()
	case other == nil:
		return Identity{}, errRefused
	case other.cfg.Cluster != n.cfg.Cluster:
		return Identity{}, fmt.Errorf("%w: %q", ErrClusterMismatch, other.cfg.Cluster)
	case KeyID(other.cfg.GossipKey) != KeyID(n.cfg.GossipKey):
		return Identity{}, ErrGossipKeyMismatch
	}
	return Identity{Name: other.cfg.Name, Boot: other.cfg.Meta.Boot}, nil
}

// listen opens a UDP and a TCP socket with the same port number.
func listen(t testing.TB, at netip.AddrPort) (net.Listener, net.PacketConn) {
	t.Helper()
	want := "127.0.0.1:0"
	if at.IsValid() {
		want = at.String()
	}
	var last error
	for range 50 {
		l, err := mesh.System().Listen(t.Context(), want)
		if err == nil {
			p, err := mesh.System().ListenPacket(t.Context(), l.Addr().String())
			if err == nil {
				if !at.IsValid() {
					reserve(t, l)
				}
				return l, p
			}
			_ = l.Close()
			last = err
			continue
		}
		last = err
	}
	t.Fatal(last)
	return nil, nil
}

// reserve keeps a connection to l open until the test ends, so that a node can restart on its port.
// Linux skips ports with connections when it picks one for a listener. This protects the UDP port
// from other nodes too, because they pick their TCP port first.
func reserve(t testing.TB, l net.Listener) {
	t.Helper()
	near, err := mesh.System().Dial(t.Context(), l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = near.Close() })
	for { // a node of another test may still dial a member that had this port
		far, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		if far.RemoteAddr().String() == near.LocalAddr().String() {
			t.Cleanup(func() { _ = far.Close() })
			return
		}
		_ = far.Close()
	}
}

// eventually waits until cond is true.
func eventually(t testing.TB, within time.Duration, what string, cond func() bool) time.Duration {
	t.Helper()
	return testkit.Eventually(t, within, what, cond)
}

// agree waits until all nodes see exactly these names. For the given nodes, the boot ids must match
// as well, as a former process has the same name.
func agree(t testing.TB, within time.Duration, nodes []*testNode, names ...string) time.Duration {
	t.Helper()
	slices.Sort(names)
	start := time.Now()
	for _, n := range nodes {
		eventually(t, within, fmt.Sprintf("%s sees %v", n.cfg.Name, names), func() bool {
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
func (n *testNode) health(name string) (Member, bool) {
	members, err := n.Members(n.harness.t.Context())
	if err != nil {
		n.harness.t.Fatal(err)
	}
	i := slices.IndexFunc(members, func(m Member) bool { return m.Name == name })
	if i < 0 {
		return Member{}, false
	}
	return members[i], true
}
