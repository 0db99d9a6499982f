package membership

import (
	"encoding/binary"
	"slices"
	"testing"
	"time"
)

// injectAlive gives a node gossip's message that a former member is alive, as a member would send
// it that was frozen when the other left.
func (n *testNode) injectAlive(gone *testNode) {
	n.harness.t.Helper()
	packet, err := n.sealPacket(aliveMessageOf(nodeState{
		Name: gone.cfg.Name, Addr: gone.addr, Meta: gone.own.bytes(), Incarnation: firstIncarnation(gone.cfg.Meta.Boot) + 100,
	}))
	if err != nil {
		n.harness.t.Fatal(err)
	}
	n.gossip.Load().inject(packet)
}

// haveLeft makes a member leave and waits until gossip has forgotten it.
func haveLeft(gone *testNode, others []*testNode) {
	gone.harness.t.Helper()
	if err := gone.Leave(gone.harness.t.Context()); err != nil {
		gone.harness.t.Fatal(err)
	}
	gone.crash()
	for _, n := range others {
		for _, listed := n.health(gone.cfg.Name); listed; _, listed = n.health(gone.cfg.Name) {
			gone.harness.pass(time.Second)
		}
	}
}

// A process that left stays gone under its boot id, however late a member reports it as alive. That
// holds for members that saw it leave and for those that came later. A new process of the name is
// let in.
func TestLeftStaysLeft(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 4)
		gone, nodes, names := nodes[3], slices.Clip(nodes[:3]), slices.Clip(names[:3])
		haveLeft(gone, nodes)
		cfg := h.config("later", nodes[0].seed())
		cfg.Profile = LAN
		nodes, names = append(nodes, h.startConfig(cfg)), append(names, "later")
		agree(t, time.Minute, nodes, names...)
		h.pass(15 * time.Minute) // longer than rememberLeft
		for _, n := range nodes {
			n.injectAlive(gone)
		}
		h.pass(time.Second)
		for _, n := range nodes {
			if m, ok := n.Snapshot().Find(gone.cfg.Name); ok {
				t.Errorf("%s has %+v back", n.cfg.Name, m)
			}
		}
		cfg = h.config(gone.cfg.Name, nodes[0].seed())
		cfg.Profile = LAN
		again := h.open(cfg, gone.addr)
		again.mustJoin()
		agree(t, 5*time.Second, append(nodes, again), append(names, gone.cfg.Name)...)
	})
}

// A node that was frozen when a member left still lists it. It drops that member as soon as it
// meets a node that knows better.
func TestFrozenNodeHearsOfLeaver(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 3)
		gone, nodes, names := nodes[2], slices.Clip(nodes[:2]), slices.Clip(names[:2])
		haveLeft(gone, nodes)
		frozen := h.start("frozen")
		frozen.injectAlive(gone)
		eventually(t, time.Second, "the frozen one lists it", func() bool {
			_, ok := frozen.Snapshot().Find(gone.cfg.Name)
			return ok
		})
		p, err := nodes[0].inspect(t.Context(), target{}, frozen.addr)
		if err != nil {
			t.Fatal(err)
		}
		if err := nodes[0].joinPeer(t.Context(), p); err != nil {
			t.Fatal(err)
		}
		nodes, names = append(nodes, frozen), append(names, "frozen")
		agree(t, time.Second, nodes, names...)
		h.pass(time.Minute)
		agree(t, 0, nodes, names...)
	})
}

// A member that died may come back as the same process. Only one that left may not.
func TestTheDeadMayComeBack(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 3)
		h.cut(isolate(nodes[2]))
		agree(t, time.Minute, nodes[:2], names[:2]...)
		h.pass(time.Minute)
		h.cut(nil)
		agree(t, time.Minute, nodes, names...)
	})
}

// A member is cut off while it drains, until gossip has forgotten it. Old news that it serves is
// refused. It may still come back to hand over what it has.
func TestDeadWhileDraining(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 3)
		leaver := nodes[2]
		says := func(s State) {
			if err := leaver.SetState(s); err != nil {
				t.Fatal(err)
			}
		}
		says(StateDraining)
		h.pass(5 * time.Second)
		h.cut(isolate(leaver))
		agree(t, time.Minute, nodes[:2], names[:2]...)
		h.pass(2 * time.Minute)
		says(StateServing) // only to make the old news
		nodes[0].injectAlive(leaver)
		says(StateDraining)
		h.pass(100 * time.Millisecond)
		if m, ok := nodes[0].Snapshot().Find(names[2]); ok {
			t.Errorf("%+v is back", m)
		}
		h.cut(nil)
		agree(t, time.Minute, nodes, names...)
	})
}

func TestTombstones(t *testing.T) {
	now := time.Now()
	var g, other tombstones
	if g.encode(now) != nil || g.merge(nil, now) {
		t.Error("there is something in nothing")
	}
	for i := range uint64(maxTombstones + 10) {
		g.add(now, now.Add(time.Duration(i)*time.Millisecond-time.Hour), i+1)
	}
	if len(g.left) != maxTombstones || g.has(1) || g.has(10) || !g.has(11) || !g.has(maxTombstones+10) {
		t.Errorf("%d are kept, or not the last", len(g.left))
	}
	if !other.merge(g.encode(now), now) || len(other.left) != maxTombstonesSent || !other.has(maxTombstones+10) || other.has(11) {
		t.Errorf("%d are told, or not the last", len(other.left))
	}
	if other.merge(g.encode(now), now) {
		t.Error("what is known counts as new")
	}
	if ago := now.Sub(other.left[maxTombstones+10]); ago < 59*time.Minute || ago > time.Hour {
		t.Errorf("it left %v ago by the other's account", ago)
	}
	if g.encode(now.Add(tombstoneAge)) != nil || other.merge(slices.Concat([]byte{tombstonesVersion}, binary.BigEndian.AppendUint32(
		binary.BigEndian.AppendUint64(nil, 5), uint32(2*tombstoneAge/time.Second))), now) {
		t.Error("what is too old is told or taken")
	}
}

// Tombstones from other nodes are accepted only in the right format, and within limits.
func FuzzTombstones(f *testing.F) {
	now := time.Unix(1_700_000_000, 0)
	var some tombstones
	some.add(now, now.Add(-time.Minute), 1, 2, 3)
	f.Add(some.encode(now))
	f.Add([]byte{tombstonesVersion})
	f.Add([]byte{tombstonesVersion + 1, 0})
	f.Fuzz(func(t *testing.T, b []byte) {
		var g tombstones
		added := g.merge(b, now)
		if added != (len(g.left) > 0) || len(g.left) > maxTombstonesSent || tombstoneSize*len(g.left) > len(b) {
			t.Fatalf("%d of %d bytes, new: %v", len(g.left), len(b), added)
		}
		var again tombstones
		again.merge(g.encode(now), now)
		if len(again.left) != len(g.left) {
			t.Fatalf("%d, %d when told again", len(g.left), len(again.left))
		}
	})
}

// A live member that is reported as having left is told so and refutes it. It does not count as
// having left for good. That also holds where packets do not get through.
func TestRefutesThatItLeft(t *testing.T) {
	for name, udp := range map[string]bool{"packets": true, "no packets": false} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T, h *harness) {
				nodes, names := startMany(h, LAN, 4)
				h.noUDP.Store(!udp)
				nodes[0].injectDead(nodes[0].incarnation(names[3]), names[3], names[3])
				eventually(t, time.Second, "it is gone", func() bool {
					_, ok := nodes[0].Snapshot().Find(names[3])
					return !ok
				})
				took := agree(t, 5*time.Second, nodes, names...)
				t.Logf("back after %v", took)
				h.pass(5 * time.Second) // until resolveEnds would count it as one that left
				agree(t, 0, nodes, names...)
				for _, n := range nodes {
					if n.tombstones.has(nodes[3].cfg.Meta.Boot) {
						t.Errorf("%s takes it for one that left", n.cfg.Name)
					}
				}
			})
		})
	}
}

// A member that left without announcing it still counts as having left.
func TestLeftWithoutNotice(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 3)
		if err := nodes[2].Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		agree(t, 5*time.Second, nodes[:2], names[:2]...)
		h.pass(5 * time.Second) // it still answers during that time
		for _, n := range nodes[:2] {
			if !n.tombstones.has(nodes[2].cfg.Meta.Boot) {
				t.Errorf("%s does not know that it left", n.cfg.Name)
			}
		}
	})
}
