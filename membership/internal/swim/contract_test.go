package swim

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership/internal/timing"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/sim/simnet"
	"github.com/meshnode/meshnode/sim/simtime"
)

// The tests in this file check this package's assumptions about memberlist's internals against the
// real library. If one fails after an upgrade, memberlist has changed and the adapter must follow.

// testNode is a List on a simulated network. It is its own Delegate and records the events.
type testNode struct {
	*List
	name    string
	addr    netip.AddrPort
	boot    uint64
	logs    testkit.Log
	dropUDP atomic.Bool // drops outbound packets
	reject  atomic.Bool // makes Admit return ErrTombstone for other members
	stop    func()

	mu     sync.Mutex
	meta   []byte
	events map[string]int
}

func (m *testNode) record(kind, name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.events[kind+" "+name]++
}

func (m *testNode) count(event string) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.events[event]
}

func (m *testNode) Admit(n Node) error {
	m.record("alive", n.Name)
	if m.reject.Load() && n.Name != m.name {
		return ErrTombstone
	}
	return nil
}

func (m *testNode) Meta() []byte                                { return m.meta }
func (m *testNode) JoinState() []byte                           { return []byte(m.name) }
func (m *testNode) MergeJoinState(b []byte)                     { m.record("state", string(b)) }
func (m *testNode) AdmitMerge([]Node) error                     { return nil }
func (m *testNode) OnJoin(n Node)                               { m.record("join", n.Name) }
func (m *testNode) OnUpdate(n Node)                             { m.record("update", n.Name) }
func (m *testNode) OnRemove(name string)                        { m.record("remove", name) }
func (m *testNode) OnConflict(name string, _, _ netip.AddrPort) { m.record("conflict", name) }
func (m *testNode) OnMessage([]byte)                            {}
func (m *testNode) OnAck(name string, _ time.Duration)          { m.record("ack", name) }
func (m *testNode) OnTCPOnly(name string)                       { m.record("tcp", name) }
func (m *testNode) OnRefute()                                   {}
func (m *testNode) OnSuspect(name string)                       { m.record("suspect", name) }
func (m *testNode) IsMemberHost(netip.Addr) bool                { return false }

func (m *testNode) OnPacket(from netip.AddrPort, packet []byte, _ time.Time) {
	m.record(fmt.Sprint("authentic=", m.Authentic(packet)), from.String())
}

type lossyPackets struct {
	net.PacketConn
	drop *atomic.Bool
}

func (p lossyPackets) WriteTo(b []byte, to net.Addr) (int, error) {
	if p.drop.Load() {
		return len(b), nil
	}
	return p.PacketConn.WriteTo(b, to)
}

// testNet starts members that share a network and a key.
type testNet struct {
	t       *testing.T
	net     *simnet.Net
	key     []byte
	members []*testNode
}

// contract runs a test in virtual time, with and without encryption.
func contract(t *testing.T, test func(t *testing.T, n *testNet)) {
	for _, key := range [][]byte{nil, []byte("0123456789abcdef")} {
		t.Run(fmt.Sprint("encrypted=", key != nil), func(t *testing.T) {
			simtime.Test(t, func(t *testing.T) {
				n := &testNet{t: t, net: simnet.New(simnet.Config{}), key: key}
				defer func() {
					for _, m := range n.members {
						m.stop()
					}
					time.Sleep(10 * time.Minute) // for memberlist's pending probes
				}()
				test(t, n)
			})
		})
	}
}

func (n *testNet) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// start starts a member. beforeStart may be nil.
func (n *testNet) start(name string, beforeStart func(*testNode)) *testNode {
	ip := netip.AddrFrom4([4]byte{10, 0, 0, byte(len(n.members) + 1)})
	m := &testNode{name: name, addr: netip.AddrPortFrom(ip, 7101), events: map[string]int{}}
	m.boot = member.NewBootID(time.Now(), rand.New(rand.NewPCG(1, uint64(len(n.members)))))
	stack, tune := n.net.Host(ip.String(), ip).Boot(), timing.Of("lan")
	listener, err := stack.Listen(n.t.Context(), m.addr.String())
	n.must(err)
	packets, err := stack.ListenPacket(n.t.Context(), m.addr.String())
	n.must(err)
	m.meta, err = member.Meta{Boot: m.boot}.Encode()
	n.must(err)
	m.List, err = New(n.t.Context(), Config{
		Name: name, Cluster: "prod", Boot: m.boot, Advertise: m.addr, Key: n.key, Network: stack,
		Packets: lossyPackets{packets, &m.dropUDP}, Timing: &tune, Logger: zerolog.New(&m.logs), Delegate: m,
	})
	n.must(err)
	if beforeStart != nil {
		beforeStart(m)
	}
	n.must(m.Start())
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			m.ServeStream(m.SniffPing(conn, func(from netip.AddrPort) { m.record("tcp ping", from.String()) }))
		}
	}()
	m.stop = sync.OnceFunc(func() { _, _, _ = m.Shutdown(), listener.Close(), packets.Close() })
	n.members = append(n.members, m)
	return m
}

// pair starts two members and joins them.
func (n *testNet) pair() (a, b *testNode) {
	a, b = n.start("a", nil), n.start("b", nil)
	n.must(b.PushPull("a", a.addr))
	n.wait(a, "join b")
	return a, b
}

func (n *testNet) wait(m *testNode, event string) {
	n.t.Helper()
	testkit.Eventually(n.t, 20*time.Second, m.name+": "+event, func() bool { return m.count(event) > 0 })
}

// waitLog waits for a log line with this level whose message starts with prefix.
func (n *testNet) waitLog(m *testNode, level, prefix string) {
	n.t.Helper()
	line := fmt.Sprintf(`"level":%q,"from":"gossip","message":"%s`, level, prefix)
	testkit.Eventually(n.t, 20*time.Second, m.name+": "+line, func() bool { return strings.Contains(m.logs.String(), line) })
}

// state returns m's state for the member with this name.
func (n *testNet) state(m *testNode, name string) Node {
	n.t.Helper()
	nodes, err := m.LocalState(n.t.Context())
	n.must(err)
	i := slices.IndexFunc(nodes, func(n Node) bool { return n.Name == name })
	if i < 0 {
		n.t.Fatalf("%s does not list %s", m.name, name)
	}
	return nodes[i]
}

func TestContractUnexportedFields(t *testing.T) {
	contract(t, func(t *testing.T, n *testNet) {
		a := n.start("a", nil)
		if a.queue.queue.NumQueued() == 0 {
			t.Error("the broadcast queue lacks the sentinel")
		}
		if got, want := n.state(a, "a").Incarnation, firstIncarnation(a.boot)+1; got != want {
			t.Errorf("incarnation %d, want %d", got, want)
		}
	})
}

func TestContractMetaLimit(t *testing.T) {
	_, err := member.DecodeMeta(make([]byte, memberlist.MetaMaxSize+1))
	if want := fmt.Sprint("the limit is ", memberlist.MetaMaxSize); err == nil || !strings.HasSuffix(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

// An empty push/pull returns the peer's state and does not change it.
func TestContractPushPull(t *testing.T) {
	contract(t, func(t *testing.T, n *testNet) {
		a, b := n.start("a", nil), n.start("b", nil)
		got, err := b.RemoteState(t.Context(), a.addr)
		want := []Node{{Name: "a", Addr: a.addr, Meta: a.meta, Incarnation: firstIncarnation(a.boot) + 1}}
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v; want %+v", got, err, want)
		}
		if time.Sleep(time.Second); a.count("join b")+b.count("join a") > 0 {
			t.Error("reading the state joined the members")
		}
		n.must(b.PushPull("a", a.addr))
		n.wait(a, "state b")
		n.wait(b, "state a")
	})
}

// memberlist accepts forged suspect and dead messages, and numbers its states as Health does.
func TestContractForgedFaults(t *testing.T) {
	for from, want := range map[string]member.Health{"a": member.HealthDead, "b": member.HealthLeft} {
		contract(t, func(t *testing.T, n *testNet) {
			a, b := n.pair()
			b.stop()
			node, _, ok := a.Lookup("b", b.boot)
			if !ok {
				t.Fatal("b is not live")
			}
			a.InjectSuspect(node)
			if time.Sleep(time.Millisecond); n.state(a, "b").Health != member.HealthSuspect {
				t.Errorf("after InjectSuspect: %+v", n.state(a, "b"))
			}
			a.InjectDead(node, from)
			if time.Sleep(time.Millisecond); n.state(a, "b").Health != want || a.count("remove b") != 1 {
				t.Errorf("after InjectDead from %s: %+v", from, n.state(a, "b"))
			}
		})
	}
}

// memberlist accepts a forged alive message, and reports its name at a second address as a conflict.
func TestContractForgedAlive(t *testing.T) {
	contract(t, func(t *testing.T, n *testNet) {
		a, b := n.start("a", nil), n.start("b", nil)
		node := n.state(b, "b")
		b.SendAlive(node, a.addr)
		n.wait(a, "join b")
		if got := n.state(a, "b"); !reflect.DeepEqual(got, node) {
			t.Errorf("got %+v, want %+v", got, node)
		}
		node.Addr = netip.MustParseAddrPort("10.9.9.9:1")
		b.SendAlive(node, a.addr)
		n.wait(a, "conflict b")
	})
}

// memberlist ignores a beacon, and encrypts its own packets in the format that Authentic reads.
func TestContractPackets(t *testing.T) {
	contract(t, func(t *testing.T, n *testNet) {
		a, b := n.start("a", nil), n.start("b", nil)
		b.SendBeacon(a.addr)
		n.wait(a, "authentic=true "+b.addr.String())
		n.must(b.Ping("a", a.addr))
		if logs := a.logs.String(); a.count("authentic=true "+b.addr.String()) != 2 || strings.Contains(logs, `"warn"`) {
			t.Errorf("a packet was not authentic, or caused a warning:\n%s", logs)
		}
	})
}

// The queued message that a member is dead is replaced by a suspicion with its incarnation.
func TestContractDeathIsGossipedAsSuspicion(t *testing.T) {
	contract(t, func(t *testing.T, n *testNet) {
		a, b := n.pair()
		node := n.state(a, "b")
		a.InjectDead(node, "a")
		time.Sleep(time.Second) // before any push/pull, which would also cause a suspicion
		if n.state(b, "b").Incarnation == node.Incarnation {
			t.Error("b has refuted nothing")
		}
		n.waitLog(b, "warn", "Refuting a suspect ")
	})
}

// dedupFilter understands the compound and checksum framing of memberlist's own gossip.
func TestContractDedup(t *testing.T) {
	contract(t, func(t *testing.T, n *testNet) {
		a, b := n.pair()
		time.Sleep(5 * time.Second) // until the join is no longer gossiped
		before := b.count("alive a")
		a.UpdateMeta()
		time.Sleep(5 * time.Second)
		if got := b.count("alive a") - before; got < 1 || (got <= 2) != (n.key == nil) { // one may be a push/pull
			t.Errorf("memberlist received the alive message %d times", got)
		}
	})
}

// The log lines that report probe results still have the expected text, and TCP pings the expected
// format.
func TestContractProbeResults(t *testing.T) {
	contract(t, func(t *testing.T, n *testNet) {
		a, b := n.pair()
		n.wait(a, "ack b")
		a.dropUDP.Store(true)
		n.wait(a, "tcp b")
		n.wait(b, "tcp ping "+a.addr.String())
		b.stop()
		n.wait(a, "suspect b")
	})
}

// The log lines that are demoted to debug level still have the expected text.
func TestContractRoutineLogLines(t *testing.T) {
	contract(t, func(t *testing.T, n *testNet) {
		a, b := n.start("a", nil), n.start("b", nil)
		a.InjectDead(n.state(a, "a"), "b")
		n.waitLog(a, "debug", "Refuting a dead ")
		stale := n.state(a, "a")
		stale.Meta = b.meta
		b.SendAlive(stale, a.addr)
		n.waitLog(a, "debug", "Refuting an alive ")
		a.reject.Store(true)
		b.SendAlive(n.state(b, "b"), a.addr)
		n.waitLog(a, "debug", "ignoring alive message")
	})
}

// Gossip about a previous process with this name may be queued in the socket before Start. memberlist
// must not adopt it as its own state, which it would refute and never correct.
func TestContractPacketsBeforeStart(t *testing.T) {
	contract(t, func(t *testing.T, n *testNet) {
		for range 10 {
			a := n.start("a", func(m *testNode) {
				previous, err := member.Meta{Boot: m.boot - 1}.Encode()
				n.must(err)
				m.SendAlive(Node{Name: "a", Addr: m.addr, Meta: previous, Incarnation: 1000}, m.addr)
				time.Sleep(time.Second)
			})
			n.wait(a, "authentic=true "+a.addr.String())
			if _, all, ok := a.Lookup("a", a.boot); !ok || len(all) != 1 || a.count("join a") != 1 {
				t.Errorf("state: %+v", all)
			}
		}
	})
}

// If LocalState is canceled early, it closes its pipe without writing. memberlist then reports a missing label, which must
// not become a warning.
func TestContractAbandonedLocalState(t *testing.T) {
	contract(t, func(_ *testing.T, n *testNet) {
		a, _ := n.pair()
		near, far := net.Pipe()
		a.ServeStream(far)
		n.must(near.Close())
		n.waitLog(a, "debug", "discarding stream")
	})
}
