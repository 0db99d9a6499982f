package gossip

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership/internal/swim"
	"github.com/meshnode/meshnode/membership/member"
)

// incarnation returns the incarnation of a member according to a node's gossip.
func (n *testNode) incarnation(name string) uint32 {
	n.harness.t.Helper()
	states, err := n.list.LocalState(n.harness.t.Context())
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
	n.list.InjectDead(swim.Node{Name: name, Incarnation: incarnation}, from)
}

// Members that are leaving themselves repeat that a former process of a name has left. That does
// not apply to the live one.
func TestStaleLeaveDoesNotAffectSuccessor(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 3)
		gone := nodes[2]
		for range 5 { // as many updates as a process makes in a second or so
			gone.announce()
			h.sleep(200 * time.Millisecond)
		}
		testkit.Eventually(t, 5*time.Second, "the updates have arrived", func() bool {
			return swim.RelativeIncarnation(gone.cfg.Meta.Boot, nodes[0].incarnation(names[2])) >= 5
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
		waitMembers(t, 5*time.Second, nodes, names...)
		for i := range uint32(2) {
			nodes[0].injectDead(old+i, names[2], names[2])
			nodes[0].injectDead(old+i, names[2], names[1])
		}
		for range 200 {
			h.sleep(10 * time.Millisecond)
			waitMembers(t, 0, nodes, names...)
		}
	})
}

// injectAlive sends n a stale alive message about a departed member, as a node would that was paused
// during the departure.
func (n *testNode) injectAlive(gone *testNode) {
	boot := gone.cfg.Meta.Boot
	first := math.MaxUint32 - swim.RelativeIncarnation(boot, math.MaxUint32)
	n.list.SendAlive(swim.Node{Name: gone.cfg.Name, Addr: gone.addr, Meta: gone.own.bytes(), Incarnation: first + 100}, n.addr)
}

// leaveAndForget makes a member leave and waits until gossip has forgotten it.
func leaveAndForget(gone *testNode, others []*testNode) {
	gone.harness.t.Helper()
	if err := gone.Leave(gone.harness.t.Context()); err != nil {
		gone.harness.t.Fatal(err)
	}
	gone.crash()
	for _, n := range others {
		for _, listed := n.health(gone.cfg.Name); listed; _, listed = n.health(gone.cfg.Name) {
			gone.harness.sleep(time.Second)
		}
	}
}

// A process that left stays gone under its boot id, however late a member reports it as alive. That
// holds for members that saw it leave and for those that came later. A new process of the name is
// let in.
func TestTombstoneRejectsStaleAlive(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 4)
		gone, nodes, names := nodes[3], slices.Clip(nodes[:3]), slices.Clip(names[:3])
		leaveAndForget(gone, nodes)
		cfg := h.config("later", nodes[0].seed())
		cfg.Profile = LAN
		nodes, names = append(nodes, h.startConfig(cfg)), append(names, "later")
		waitMembers(t, time.Minute, nodes, names...)
		h.sleep(testkit.Size(11*time.Minute, 15*time.Minute)) // longer than the roster remembers it
		for _, n := range nodes {
			n.injectAlive(gone)
		}
		h.sleep(time.Second)
		for _, n := range nodes {
			if m, ok := n.Snapshot().Find(gone.cfg.Name); ok {
				t.Errorf("%s has %+v back", n.cfg.Name, m)
			}
		}
		cfg = h.config(gone.cfg.Name, nodes[0].seed())
		cfg.Profile = LAN
		again := h.open(cfg, gone.addr)
		again.mustJoin()
		waitMembers(t, 5*time.Second, append(nodes, again), append(names, gone.cfg.Name)...)
	})
}

// A node that was frozen when a member left still lists it. It drops that member as soon as it
// meets a node that knows better.
func TestTombstonesSpreadOnJoin(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 3)
		gone, nodes, names := nodes[2], slices.Clip(nodes[:2]), slices.Clip(names[:2])
		leaveAndForget(gone, nodes)
		frozen := h.start("frozen")
		frozen.injectAlive(gone)
		testkit.Eventually(t, time.Second, "the frozen one lists it", func() bool {
			_, ok := frozen.Snapshot().Find(gone.cfg.Name)
			return ok
		})
		nodes[0].merge(frozen)
		nodes, names = append(nodes, frozen), append(names, "frozen")
		waitMembers(t, time.Second, nodes, names...)
		h.sleep(time.Minute)
		waitMembers(t, 0, nodes, names...)
	})
}

// A member that died may come back as the same process. Only one that left may not.
func TestDeadMemberMayReturn(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 3)
		h.cut(isolate(nodes[2]))
		waitMembers(t, time.Minute, nodes[:2], names[:2]...)
		h.sleep(time.Minute)
		h.cut(nil)
		waitMembers(t, time.Minute, nodes, names...)
	})
}

// A member is cut off while it drains, until gossip has forgotten it. A stale alive message in
// StateServing is rejected. It may still come back to hand off what it has.
func TestDeadWhileDraining(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 3)
		leaver := nodes[2]
		says := func(s member.State) {
			if err := leaver.SetState(s); err != nil {
				t.Fatal(err)
			}
		}
		says(member.StateDraining)
		h.sleep(5 * time.Second)
		h.cut(isolate(leaver))
		waitMembers(t, time.Minute, nodes[:2], names[:2]...)
		h.sleep(2 * time.Minute)
		says(member.StateServing) // only to build the stale message
		nodes[0].injectAlive(leaver)
		says(member.StateDraining)
		h.sleep(100 * time.Millisecond)
		if m, ok := nodes[0].Snapshot().Find(names[2]); ok {
			t.Errorf("%+v is back", m)
		}
		h.cut(nil)
		waitMembers(t, time.Minute, nodes, names...)
	})
}

// A live member that is reported as having left learns of it and refutes it. It does not count as
// having left for good. That also holds where packets do not get through.
func TestFalseLeaveIsRefuted(t *testing.T) {
	t.Parallel()
	for name, udp := range map[string]bool{"packets": true, "no packets": false} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T, h *harness) {
				nodes, names := startMany(h, LAN, 4)
				h.noUDP.Store(!udp)
				before := nodes[0].incarnation(names[3])
				nodes[0].injectDead(before, names[3], names[3])
				// The refutation may arrive before any snapshot shows the departure.
				testkit.Eventually(t, 5*time.Second, "it refutes", func() bool { return nodes[0].incarnation(names[3]) > before })
				waitMembers(t, time.Second, nodes, names...)
				h.sleep(5 * time.Second) // until it would get a tombstone
				waitMembers(t, 0, nodes, names...)
				for _, n := range nodes {
					if n.tombstones.Has(nodes[3].cfg.Meta.Boot) {
						t.Errorf("%s takes it for one that left", n.cfg.Name)
					}
				}
			})
		})
	}
}

// A member that left without announcing it still counts as having left.
func TestLeaveWithoutDrainingGetsTombstone(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 3)
		if err := nodes[2].Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		waitMembers(t, 5*time.Second, nodes[:2], names[:2]...)
		h.sleep(5 * time.Second) // it still answers during that time
		for _, n := range nodes[:2] {
			if !n.tombstones.Has(nodes[2].cfg.Meta.Boot) {
				t.Errorf("%s does not know that it left", n.cfg.Name)
			}
		}
	})
}
