package membership

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/vmihailenco/msgpack/v5"
)

// told is a broadcast for testing a queue on its own.
type told struct{ name, text string }

func (n told) Name() string { return n.name }

func (n told) Message() []byte { return []byte(n.text) }

func (n told) Invalidates(memberlist.Broadcast) bool { return false }

func (n told) Finished() {}

// lostNews queues messages about a few members, all of one length, while the queue is being sent.
// It returns the members whose latest message was sent less often than it should be.
func lostNews(queue *memberlist.TransmitLimitedQueue, packet, times int, seed uint64) []string {
	rnd := rand.New(rand.NewPCG(seed, 0))
	latest, sent := map[string]string{}, map[string]int{}
	send := func() bool {
		out := queue.GetBroadcasts(2, packet)
		for _, text := range out {
			sent[string(text)]++
		}
		return len(out) > 0
	}
	for i := range 40 {
		if name := fmt.Sprint("n00", rnd.IntN(3)); rnd.IntN(3) == 0 {
			latest[name] = fmt.Sprintf("%s %04d", name, i)
			queue.QueueBroadcast(told{name, latest[name]})
		} else {
			send()
		}
	}
	for send() {
	}
	var lost []string
	for name, text := range latest {
		if sent[text] != times {
			lost = append(lost, fmt.Sprintf("%s: sent %d times", name, sent[text]))
		}
	}
	return lost
}

// All messages are sent as often as they should be. Without the sentinel, memberlist loses some of
// them. When that is no longer so, the sentinel can be removed.
func TestSentinelKeepsMessages(t *testing.T) {
	t.Parallel()
	const packet, seeds = 1400, 200
	lossy := 0
	for seed := range uint64(seeds) {
		bare := memberlist.TransmitLimitedQueue{NumNodes: func() int { return 5 }, RetransmitMult: 4}
		if len(lostNews(&bare, packet, 4, seed)) > 0 {
			lossy++
		}
		guarded := memberlist.TransmitLimitedQueue{NumNodes: func() int { return 5 }, RetransmitMult: 4}
		guarded.QueueBroadcast(broadcast{sentinelName, make([]byte, packet+1)})
		if lost := lostNews(&guarded, packet, 4, seed); len(lost) > 0 {
			t.Errorf("seed %d: %v", seed, lost)
		}
		if left := guarded.NumQueued(); left != 1 {
			t.Errorf("seed %d: %d left in the queue; want the sentinel alone", seed, left)
		}
	}
	if lossy == 0 {
		t.Error("memberlist lost nothing by itself: it does without the sentinel")
	}
	t.Logf("without the sentinel news was lost in %d of %d runs", lossy, seeds)
}

// The memberlist version of this module has its queue where broadcastsOf looks.
func TestSentinelFindsQueue(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	c := h.start("a")
	_, list, err := c.running()
	if err != nil {
		t.Fatal(err)
	}
	if broadcastsOf(list, 1400) == nil {
		t.Error("this version of memberlist keeps its news elsewhere")
	}
}

// incarnation returns the incarnation of a member according to a node's gossip.
func (n *testNode) incarnation(name string) uint32 {
	n.harness.t.Helper()
	states, err := n.localStates(n.harness.t.Context())
	if err != nil {
		n.harness.t.Fatal(err)
	}
	for i := range states {
		if states[i].Name == name {
			return states[i].Incarnation
		}
	}
	n.harness.t.Fatalf("%s does not know %s", n.cfg.Name, name)
	return 0
}

// injectDead gives a node gossip's message that a member is dead. If the message is from the member
// itself, it means that the member has left.
func (n *testNode) injectDead(incarnation uint32, name, from string) {
	n.harness.t.Helper()
	packet, err := n.sealPacket(faultMessage(deadMessage, incarnation, name, from))
	if err != nil {
		n.harness.t.Fatal(err)
	}
	n.gossip.Load().inject(packet)
}

// Members that are leaving themselves repeat that a former process of a name has left. That does
// not apply to the live one.
func TestFormerProcessHasLeft(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 3)
		gone := nodes[2]
		for range 5 { // as many updates as a process makes in a second or so
			gone.announce()
			h.pass(200 * time.Millisecond)
		}
		eventually(t, 5*time.Second, "the updates have arrived", func() bool {
			return ownIncarnation(gone.cfg.Meta.Boot, nodes[0].incarnation(names[2])) >= 5
		})
		old := nodes[0].incarnation(names[2])
		if err := gone.Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		gone.crash()
		cfg := h.config(names[2], nodes[0].seed())
		cfg.Profile = LAN
		nodes[2] = h.open(cfg, gone.addr)
		nodes[2].mustJoin()
		agree(t, 5*time.Second, nodes, names...)
		for i := range uint32(2) {
			nodes[0].injectDead(old+i, names[2], names[2])
			nodes[0].injectDead(old+i, names[2], names[1])
		}
		for range 200 {
			h.pass(10 * time.Millisecond)
			agree(t, 0, nodes, names...)
		}
	})
}

// The incarnations of a process start above those of one that started a second earlier. They leave
// room for those that the earlier one added.
func TestFirstIncarnation(t *testing.T) {
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	boot := func(at time.Time) uint64 { return uint64(at.UnixMilli()) << bootRandomBits }
	for years := range 40 {
		at := start.AddDate(years, 0, 0)
		first, second := firstIncarnation(boot(at)), firstIncarnation(boot(at.Add(time.Second)))
		if second != first+8 && second > 8 || first == 0 || first > incarnationLimit {
			t.Errorf("%v: %d, then %d", at, first, second)
		}
		if own := ownIncarnation(boot(at), first+3); own != 3 {
			t.Errorf("%v: %d of its own, want 3", at, own)
		}
	}
	if firstIncarnation(0) == 0 || ownIncarnation(boot(start), 5) != 5 {
		t.Error("a process of another version has another incarnation")
	}
}

// Messages about a former process of the name may lie in the socket before the node has started. It
// must not take them for its own state, which it would refute and never correct.
func TestPacketsBeforeTheStart(t *testing.T) {
	h := newHarness(t)
	for range 20 {
		cfg := h.config("a")
		former, err := Meta{Boot: cfg.Meta.Boot - 1, Weight: 1, Protocol: 1, Params: cfg.Meta.Params}.Encode()
		if err != nil {
			t.Fatal(err)
		}
		listener, packets := listen(t, netip.AddrPort{})
		addr := listener.Addr().(*net.TCPAddr).AddrPort()
		alive, err := msgpack.Marshal(map[string]any{
			"Incarnation": 1000, "Node": "a", "Addr": addr.Addr().AsSlice(), "Port": addr.Port(),
			"Meta": former, "Vsn": []byte{1, 5, 2, 1, 1, 1},
		})
		if err != nil {
			t.Fatal(err)
		}
		const aliveMsg = 4
		packet := append([]byte{244, byte(len(cfg.Cluster))}, cfg.Cluster...)
		packet = append(append(packet, aliveMsg), alive...)
		if _, err := packets.WriteTo(packet, net.UDPAddrFromAddrPort(addr)); err != nil {
			t.Fatal(err)
		}
		cfg.Network, cfg.Packets, cfg.Advertise = mesh.System(), packets, addr
		cfg.Identify = (&testNode{harness: h}).identify
		c, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		self, ok := c.roster.get("a")
		states, err := c.localStates(t.Context())
		if err != nil || !ok || self.Boot != cfg.Meta.Boot || len(states) != 1 || !states[0].live() {
			t.Errorf("the node is %+v, listed as %+v, %v", self, states, err)
		}
		c.Stop()
		_ = listener.Close()
		_ = packets.Close()
	}
}
